package holdfastcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

func newRestart(g *global) *cobra.Command {
	var (
		f         upflags.Flags
		namespace string
	)
	cmd := &cobra.Command{
		Use:   "restart [APP | WORKLOAD | POD]",
		Short: "Restart the agent, an application, a workload or a pod",
		Long: `Replaces the agent with this binary and returns when the node is ready. Pods keep
running. The new agent runs in the background, with the environment and flags of
the old one, and reads the configuration file again. Flags that configure the
node replace all earlier ones. An agent that systemd runs is restarted through
its unit instead, with the unit's flags.

If the settings are invalid, or conflict with the host or the running pods, the
old agent keeps running. If the new agent fails nevertheless, one with the
previous settings is started, and the exit code is 1.

With an application's name, it begins to replace the application's pods. The new
pods have the same images. The restart is checked and watched like an edit.

With a pod's name, it stops that pod's containers gracefully and starts them
again, init containers first. The pod retains its UID and its volumes. With a
workload's name, it does that to each of its pods, without waiting for readiness.

A name means a pod of the default namespace, or else an application, or else a
workload or pod of any namespace. To be exact, write app/NAME, KIND/NAME,
NAMESPACE/NAME or APP/NAME.`,
		Example: `  holdfast restart                      # after an upgrade or an edit of the configuration
  holdfast restart --config node.yaml
  holdfast restart shop
  holdfast restart shop/redis           # one workload of the application
  holdfast restart pod/db-0 -n shop`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: g.completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0 && cmd.Flags().Changed("namespace"):
				return errors.New("--namespace needs the name of a pod or a workload")
			case len(args) > 0 && len(f.Given()) > 0:
				return fmt.Errorf("%s: applies to the agent, not to a pod or an application", upflags.Names(f.Given()))
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if len(args) > 0 {
				return restartNamed(cmd, g, namespace, args[0])
			}
			g.applyTo(&f, cmd)
			return newSupervisor(cmd).Restart(cmd.Context(), &f)
		},
	}
	f.BindSettings(cmd.Flags())
	cmd.Flags().BoolVarP(&f.Verbose, "verbose", "v", false, "enable debug logging")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "default", "namespace of the pod or workload")
	return cmd
}

// restartNamed restarts the application, workload or pod that an argument names.
func restartNamed(cmd *cobra.Command, g *global, namespace, arg string) error {
	in, err := openRunning(cmd, g)
	if err != nil {
		return err
	}
	client := control.NewClient(in.ControlSocket())
	report, err := fetchReport(cmd.Context(), in)
	if err != nil {
		return err
	}
	target, err := restartTarget(report, arg, namespace, cmd.Flags().Changed("namespace"))
	if err != nil {
		return err
	}

	switch target {
	case health.Pod(target.Namespace, target.Name):
		return restartPod(cmd, client, target.Namespace, target.Name)
	case control.ApplicationObject(target.Name):
		warnOfDeletedClaims(cmd, report, target.Name)
		return restartApplication(cmd, client, target.Name)
	default:
		return restartWorkload(cmd, client, target, report.Pods)
	}
}

// restartTarget resolves an argument. If confined is set, a pod or workload must be in the namespace.
func restartTarget(r *control.Report, arg, namespace string, confined bool) (health.Object, error) {
	index := objectname.Index{Applications: r.Applications}
	for _, p := range r.Pods {
		index.Add(health.Pod(p.Namespace, p.Name))
	}
	// A static pod's name may lack the node's suffix, unless another pod has exactly that name.
	for _, name := range []string{arg, staticpod.Name(arg, r.Node)} {
		if pod, err := index.Find(name, namespace); err == nil {
			return pod, nil
		}
	}

	app, errApp := objectname.Application(r.Applications, arg)
	if _, qualified := objectname.CutApplication(arg); qualified || (errApp == nil && !confined) {
		return control.ApplicationObject(app.Name), errApp
	}

	for _, p := range r.Pods {
		index.AddAs(strings.TrimSuffix(p.Name, staticpod.Name("", r.Node)), health.Pod(p.Namespace, p.Name))
	}
	for _, w := range r.Workloads {
		index.Add(health.Object{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name})
	}
	target, err := index.Find(arg, namespace)
	if !errors.Is(err, objectname.ErrNotFound) {
		return target, err
	}
	if confined {
		return target, fmt.Errorf(`%q: %w in namespace %s; "holdfast status -o wide" lists them`, arg, err, namespace)
	}

	target, err = index.Find(arg, "")
	if errors.Is(err, objectname.ErrNotFound) {
		return target, fmt.Errorf("there is %w, and %w", err, errApp)
	}
	return target, err
}

// warnOfDeletedClaims names the claims whose deletion waits only for the present pods of an application.
func warnOfDeletedClaims(cmd *cobra.Command, r *control.Report, name string) {
	for _, app := range r.Applications {
		if app.Name != name {
			continue
		}
		for _, p := range appstatus.Of(r, app).Warnings {
			if p.Code == health.ClaimDeleting {
				fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Warning: %s: %s\n"+
					"  The new pods do not get that data. If \"holdfast disks\" lists it as trash, \"holdfast disks undelete\" brings it back.\n", p.Object, p.Message)
			}
		}
	}
}

func restartApplication(cmd *cobra.Command, client *control.Client, name string) error {
	if err := client.RestartApplication(cmd.Context(), name); err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%[1]s is restarting; \"holdfast wait %[1]s\" waits for its new pods.\n", shellword.Quote(name))
	return nil
}

// restartWorkload restarts pods in place, so they retain their pinned images, and no second pod opens their data.
func restartWorkload(cmd *cobra.Command, client *control.Client, workload health.Object, pods []control.Pod) error {
	var results []error
	for _, p := range pods {
		hasEnded := p.Phase == string(v1.PodSucceeded) || p.Phase == string(v1.PodFailed)
		if p.Workload == workload && !hasEnded {
			results = append(results, restartPod(cmd, client, p.Namespace, p.Name))
		}
	}
	if len(results) == 0 {
		return fmt.Errorf(`%s has no running pods; see "holdfast status"`, workload)
	}
	return errors.Join(results...)
}

func restartPod(cmd *cobra.Command, client *control.Client, namespace, name string) error {
	if err := client.RestartPod(cmd.Context(), namespace, name); err != nil {
		return fmt.Errorf("restart pod %s/%s: %w", namespace, name, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Pod %s/%s was restarted.\n", namespace, name)
	return nil
}
