package holdfastcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
)

func newDown(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "down",
		Short: "Stop the node's pods, then the node",
		Long: `Stops every pod, honouring its grace period, then the node and its private
container runtime. Nothing is deleted: "holdfast up" starts the same pods again.
A systemd unit that runs the node is stopped too, but remains enabled.

(SIGTERM to "holdfast up" stops only the agent; its pods keep running.)`,
		Example: "  holdfast down\n  holdfast down --root-dir /srv/node",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openAsRoot(cmd, g)
			if err != nil {
				return err
			}
			step := func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) }
			unit, err := supervisor.Stop(cmd.Context(), in, step)
			if err != nil {
				return err
			}
			if unit != "" {
				step(fmt.Sprintf(`"systemctl start %s" starts the node again, and so does a reboot if the unit is enabled.`, unit))
			}
			step("The node is down.")
			return nil
		},
	}
}
