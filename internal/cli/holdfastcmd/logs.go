package holdfastcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// maxLogLine bounds the memory for a container that writes no line breaks.
const maxLogLine = 1 << 20

type logFlags struct {
	clusterFlags
	container                    string
	follow, previous, timestamps bool
	tail                         int64
	since                        time.Duration
}

func newLogs(g *global) *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:   "logs APP | WORKLOAD | POD",
		Short: "Follow the logs of all pods of a workload or application",
		Long: `Prints the output of every container of a workload's pods. Each line starts with
the names of its pod and container. The command follows restarts and rollouts
until it is interrupted, or until the Job or pod that it follows has finished.

A workload is a Deployment, StatefulSet, DaemonSet, Job or CronJob. A static pod
may be named as in its manifest.

On a standalone node's host, --since also reads rotated files, earlier runs and
failed pods that are gone, in order of time. --previous shows the run that failed
last, even after a reboot or a rollout.` + namesHelp,
		Example: `  holdfast logs web
  holdfast logs web --previous                   # why it crashed
  holdfast logs shop --since 1d                  # what happened last night
  holdfast logs cronjob/backup -n db --follow=false`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: g.completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error {
			if f.since < 0 {
				return fmt.Errorf("--since %v: must be positive", f.since)
			}
			return f.run(g, cmd, args[0])
		},
	}
	f.addTo(cmd)
	flags := cmd.Flags()
	flags.StringVarP(&f.namespace, "namespace", "n", "", "namespace of the workload (default the kubeconfig's)")
	flags.StringVarP(&f.container, "container", "c", "", "show only this container")
	flags.BoolVarP(&f.follow, "follow", "f", true, "wait for new lines")
	flags.BoolVarP(&f.previous, "previous", "p", false, "show each container's previous run, and exit")
	flags.BoolVar(&f.timestamps, "timestamps", false, "show the time of each line")
	flags.Int64Var(&f.tail, "tail", 100, "earlier lines to show of each container; -1 for all, which --since implies")
	cli.DurationVar(flags, &f.since, "since", 0, "show only lines newer than this, such as 30m or 2d")
	return cmd
}

func (f *logFlags) run(g *global, cmd *cobra.Command, name string) error {
	config, namespace, err := f.config(g)
	if err != nil {
		return err
	}
	config.QPS = -1 // The rate limit is off, because the command opens one stream for each container.
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return fmt.Errorf("create the API client: %w", err)
	}
	node := ownNode(g, config)
	var exits []journal.Exit
	stored := node != nil && (f.previous || f.since > 0)
	if stored {
		exits, stored = readJournal(cmd, node)
	}
	workload, err := f.find(cmd.Context(), podSearch{client, node, namespace, exits}, name)
	if err != nil {
		return err
	}
	pods, _, err := workload.Pods(cmd.Context())
	if err != nil {
		return err
	}
	exits = workload.Exits(exits, f.container)

	cfg := f.readConfig(cmd)
	if f.previous {
		if last, earlier := podlogs.LastFailure(exits, pods); len(last) > 0 {
			return printRetained(cmd, last, earlier, cfg)
		}
	}
	if len(exits) == 0 {
		if err := f.check(name, pods); err != nil {
			return err
		}
	}
	if stored && !f.previous {
		now := time.Now()
		history := podlogs.History{Dir: node.Path("logs", "pods"), Pods: pods, Exits: exits, Until: now}
		if err := history.Read(cmd.Context(), cfg); err != nil || !cfg.Follow || len(pods) == 0 {
			return err
		}
		cfg.Since, cfg.Tail = now, nil
	}

	incomplete := false
	cfg.Client = client.CoreV1()
	cfg.Pods = workload.Pods
	cfg.Warn = func(err error) {
		incomplete = true
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Warning: %v\n", err)
	}
	if err := podlogs.Read(cmd.Context(), cfg); err != nil {
		return err
	}
	if incomplete && !cfg.Follow {
		return errors.New("some logs could not be read")
	}
	return nil
}

// readConfig returns the part of the reader's configuration that the flags determine.
func (f *logFlags) readConfig(cmd *cobra.Command) podlogs.Config {
	cfg := podlogs.Config{
		Container: f.container,
		Previous:  f.previous,
		Follow:    f.follow && !f.previous,
		MaxLine:   maxLogLine,
		Emit:      f.printer(cmd.OutOrStdout()),
	}
	if f.tail >= 0 && (f.since == 0 || cmd.Flags().Changed("tail")) {
		cfg.Tail = &f.tail
	}
	if f.since > 0 {
		cfg.Since = time.Now().Add(-f.since)
	}
	return cfg
}

// check returns an error if --container or --previous selects no log of the pods.
func (f *logFlags) check(name string, pods []*v1.Pod) error {
	var containers []string
	restarted := false
	for _, pod := range pods {
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			containers = append(containers, c.Name)
		}
		for _, s := range workloads.ContainerStatuses(pod) {
			isSelected := f.container == "" || f.container == s.Name
			if isSelected && s.LastTerminationState.Terminated != nil {
				restarted = true
			}
		}
	}
	slices.Sort(containers)
	switch {
	case len(pods) == 0:
		return fmt.Errorf("%q %w", name, podlogs.ErrNoPods)
	case f.container != "" && !slices.Contains(containers, f.container):
		return fmt.Errorf("--container %q: %s has the containers %q", f.container, name, slices.Compact(containers))
	case f.previous && !restarted:
		return fmt.Errorf("--previous: no container of %s has restarted", name)
	default:
		return nil
	}
}

// printer returns the function that writes a line. A pipe gets the container's bytes unchanged.
func (f *logFlags) printer(w io.Writer) func(podlogs.Line) error {
	terminal := isTerminal(w)
	return func(line podlogs.Line) error {
		prefix := line.Pod + "/" + line.Container
		if f.timestamps {
			prefix += " " + line.Time.Format(time.RFC3339Nano)
		}
		if terminal {
			line.Text = cli.LogText(line.Text, "\t")
		}
		_, err := fmt.Fprintln(w, prefix, line.Text)
		return err
	}
}
