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
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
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
		Use:   "logs [KIND/]NAME",
		Short: "Follow the logs of all pods of a workload",
		Long: `Prints the output of every container of a workload's pods. Each line starts with
the names of its pod and container. The command follows restarts and rollouts
until it is interrupted, or until the Job or pod that it follows has finished.

NAME is a Deployment, StatefulSet, DaemonSet, Job, CronJob or pod. A static pod
may be named as in its manifest.

On a standalone node's host, --previous shows the pod that failed last even if it
is gone, unless a current pod has restarted since.`,
		Example: `  holdfast logs web
  holdfast logs web --previous                   # why it crashed
  holdfast logs cronjob/backup -n db --follow=false
  holdfast logs web -c nginx --since 1h --tail -1`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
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
	flags.Int64Var(&f.tail, "tail", 100, "earlier lines to show of each container; -1 for all")
	flags.DurationVar(&f.since, "since", 0, "show only lines newer than this, such as 1h")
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
	workload, pods, err := podlogs.Find(cmd.Context(), client, namespace, name)
	if err != nil && !errors.Is(err, podlogs.ErrNoPods) {
		return err
	}
	cfg := f.readConfig(cmd)
	if f.previous {
		selection := podlogs.Selection{Namespace: namespace, Name: name, Container: f.container, Pods: pods}
		runs, earlier := selection.LastFailure(retainedRuns(g, cmd, config))
		if len(runs) > 0 {
			return printRetained(cmd, runs, earlier, cfg)
		}
	}
	if err != nil { // The workload has no pods, and no retained log either.
		return err
	}
	if err := f.check(name, pods); err != nil {
		return err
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
	if f.tail >= 0 {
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
