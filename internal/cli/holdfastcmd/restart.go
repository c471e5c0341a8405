package holdfastcmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

func newRestart(g *global) *cobra.Command {
	var f upflags.Flags
	cmd := &cobra.Command{
		Use:   "restart [APP | WORKLOAD | POD]",
		Short: "Restart the agent, an application, a workload or a pod",
		Long: `Replaces the agent with this binary and returns when the node is ready. Pods keep
running. The new agent runs in the background, with the environment and flags of
the old one, and reads the configuration file again. Flags that configure the
node replace all earlier ones. An agent that systemd runs is restarted through
its unit instead, with the unit's flags.

If the new settings are invalid or fail to start, the node keeps running with the
previous settings, and the exit code is 1.

With an application's name, it begins to replace the application's pods. The new
pods have the same images. The restart is checked and watched like an edit.

With a pod's name, it stops that pod's containers gracefully and starts them
again, init containers first. The pod keeps its UID and its volumes. With a
workload's name, it does that to each of its pods, without waiting for readiness.

A restart is rejected if it would erase data in a VOLUME of an image.` + namesHelp,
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
				return restartNamed(cmd, g, args[0])
			}
			g.applyTo(&f, cmd)
			return newSupervisor(cmd).Restart(cmd.Context(), &f)
		},
	}
	f.BindSettings(cmd.Flags())
	cmd.Flags().BoolVarP(&f.Verbose, "verbose", "v", false, "enable debug logging")
	addNamespaceFlag(cmd)
	return cmd
}

// restartNamed restarts the application, workload or pod that an argument names.
func restartNamed(cmd *cobra.Command, g *global, arg string) error {
	in, err := openRunning(cmd, g)
	if err != nil {
		return err
	}
	client := control.NewClient(in.ControlSocket())
	report, err := fetchReport(cmd.Context(), in)
	if err != nil {
		return err
	}
	target, err := objectname.OfReport(report).Resolve(arg, scopeOf(cmd))
	if err != nil {
		return err
	}

	switch {
	case target.IsApplication():
		warnOfDeletedClaims(cmd, report, *target.Application)
		return restartApplication(cmd, client, target.Object.Name)
	case target.Object.Kind == "Pod":
		return restartPod(cmd, client, target.Object.Namespace, target.Object.Name)
	case target.Application != nil && slices.Contains(appstatus.StoppedObjects(*target.Application), target.Object):
		return fmt.Errorf("%s is stopped; run %q", target.Object, target.WorkloadCommand("start"))
	default:
		return restartWorkload(cmd, client, target.Object, report.Pods)
	}
}

// warnOfDeletedClaims names the claims whose deletion waits only for the present pods of an application.
func warnOfDeletedClaims(cmd *cobra.Command, r *control.Report, app control.Application) {
	for _, p := range appstatus.Of(r, app).Warnings {
		if p.Code == health.ClaimDeleting {
			fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Warning: %s: %s\n"+
				"  The new pods do not get that data. If \"holdfast disks\" lists it as trash, \"holdfast disks undelete NAME\" brings it back.\n", p.Object, cli.Visible(p.Message))
		}
	}
}

func restartApplication(cmd *cobra.Command, client *control.Client, name string) error {
	if err := client.RestartApplication(cmd.Context(), name); err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%s is restarting; %q waits for its new pods.\n", name, suggest(cmd, "wait", name))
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
