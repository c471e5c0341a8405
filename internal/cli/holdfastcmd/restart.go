package holdfastcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

func newRestart(g *global) *cobra.Command {
	var (
		f         upflags.Flags
		namespace string
	)
	cmd := &cobra.Command{
		Use:   "restart [APP | POD]",
		Short: "Restart the agent, an application or a pod",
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
again, init containers first. The pod retains its UID and its volumes. If a pod
and an application have one name, it means the pod: write app/NAME for the
application.`,
		Example: `  holdfast restart                      # after an upgrade or an edit of the configuration
  holdfast restart --config node.yaml
  holdfast restart shop
  holdfast restart pod/db-0 -n shop`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: g.completeApplication,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0 && cmd.Flags().Changed("namespace"):
				return errors.New("--namespace needs the name of a pod")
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
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "default", "namespace of the pod")
	return cmd
}

// restartNamed restarts the pod or the application that an argument names.
func restartNamed(cmd *cobra.Command, g *global, namespace, arg string) error {
	in, err := openRunning(cmd, g)
	if err != nil {
		return err
	}
	client := control.NewClient(in.ControlSocket())
	if name, ok := strings.CutPrefix(arg, "pod/"); ok || cmd.Flags().Changed("namespace") {
		return restartPod(cmd, client, namespace, name)
	}

	report, err := fetchReport(cmd.Context(), in)
	if err != nil {
		return err
	}
	if len(report.Applications) == 0 || hasPod(report, namespace, arg) {
		return restartPod(cmd, client, namespace, arg)
	}
	app, err := findApplication(report.Applications, arg)
	if err != nil {
		return fmt.Errorf("the namespace %s has no such pod, and %w", namespace, err)
	}
	if err := client.RestartApplication(cmd.Context(), app.Name); err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%[1]s is restarting; \"holdfast wait %[1]s\" waits for its new pods.\n", shellword.Quote(app.Name))
	return nil
}

// hasPod reports whether the node has a pod of that name. A static pod's name may lack the node's suffix.
func hasPod(r *control.Report, namespace, name string) bool {
	return slices.ContainsFunc(r.Pods, func(p control.Pod) bool {
		return p.Namespace == namespace && (p.Name == name || p.Name == staticpod.Name(name, r.Node))
	})
}

func restartPod(cmd *cobra.Command, client *control.Client, namespace, name string) error {
	if err := client.RestartPod(cmd.Context(), namespace, name); err != nil {
		return fmt.Errorf("restart pod %s/%s: %w", namespace, name, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Pod %s/%s was restarted.\n", namespace, name)
	return nil
}
