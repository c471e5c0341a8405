package holdfastcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/upflags"
)

func newRestart(g *global) *cobra.Command {
	var (
		f         upflags.Flags
		namespace string
	)
	cmd := &cobra.Command{
		Use:   "restart [POD]",
		Short: "Restart the agent, or a pod",
		Long: `Replaces the agent with this binary and returns when the node is ready. Pods keep
running. The new agent runs in the background, with the environment and flags of
the old one, and reads the configuration file again. Flags that configure the
node replace all earlier ones. An agent that systemd runs is restarted through
its unit instead, with the unit's flags.

If the settings are invalid, or conflict with the host or the running pods, the
old agent keeps running. If the new agent fails nevertheless, one with the
previous settings is started, and the exit code is 1.

With a pod's name, it stops that pod's containers gracefully and starts them
again, init containers first. The pod retains its UID and its volumes.`,
		Example: `  holdfast restart                      # after an upgrade or an edit of the configuration
  holdfast restart --config node.yaml
  holdfast restart web -n shop`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0 && cmd.Flags().Changed("namespace"):
				return errors.New("--namespace needs the name of a pod")
			case len(args) > 0 && len(f.Given()) > 0:
				return fmt.Errorf("%s: applies to the agent, not to a pod", upflags.Names(f.Given()))
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if len(args) > 0 {
				return restartPod(cmd, g, namespace, strings.TrimPrefix(args[0], "pod/"))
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

func restartPod(cmd *cobra.Command, g *global, namespace, name string) error {
	in, err := g.open()
	if err != nil {
		return err
	}
	if err := checkAPI(in); err != nil {
		return err
	}
	if err := control.NewClient(in.ControlSocket()).RestartPod(cmd.Context(), namespace, name); err != nil {
		return fmt.Errorf("restart pod %s/%s: %w", namespace, name, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Pod %s/%s was restarted.\n", namespace, name)
	return nil
}
