package holdfastcmd

import (
	"fmt"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
	"github.com/holdfast-dev/holdfast/internal/standalone"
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
				step(fmt.Sprintf("%q starts the node again, and so does a reboot if the unit is enabled.", shellword.Command("systemctl start", string(unit))))
			}
			step("The node is down.")
			return nil
		},
	}
}

// newHostShutdown returns the command of the node's shutdown unit.
func newHostShutdown(g *global) *cobra.Command {
	var timeout time.Duration
	var check bool
	cmd := &cobra.Command{
		Use:    standalone.ShutdownCommand,
		Short:  "Stop the node's pods if the host is shutting down",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if stopping, err := shutdownunit.HostIsStopping(cmd.Context()); err != nil || (!stopping && !check) {
				return err
			}
			in, err := openAsRoot(cmd, g)
			if err != nil || check {
				return err
			}
			step := func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) }
			// systemd sends one of these at the end of the timeout. Fedora configures it to send SIGABRT.
			ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGTERM, unix.SIGABRT)
			defer stop()
			elapsed := min(shutdownunit.StoppingFor(ctx), timeout/2) // The clock may have been set.
			if err := supervisor.StopForShutdown(ctx, in, timeout-elapsed, step); err != nil {
				return err
			}
			step("The node is down.")
			return nil
		},
	}
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "the time for the whole stop")
	cmd.Flags().BoolVar(&check, "check", false, "only check that systemd and the node are accessible")
	return cmd
}
