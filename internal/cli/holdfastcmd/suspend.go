package holdfastcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func newStop(g *global) *cobra.Command {
	return switchCommand(g, (*control.Client).StopApplication, `%[1]s is stopped until "holdfast start %[1]s".`, &cobra.Command{
		Use:   "stop APP",
		Short: "Stop an application, and retain its data",
		Long: `Removes the workloads of an application, and returns when their pods are gone.
Its claims, Services and other objects are retained, and a Job runs to its end.
The application stays stopped, also after a reboot, until "holdfast start".

To stop the whole node, use "holdfast down".`,
		Example: "  holdfast stop shop",
	})
}

func newStart(g *global) *cobra.Command {
	return switchCommand(g, (*control.Client).StartApplication, `%[1]s is started; "holdfast wait %[1]s" waits for its pods.`, &cobra.Command{
		Use:   "start APP",
		Short: "Start a stopped application",
		Long: `Creates the workloads that "holdfast stop" has removed. It does not wait for
their pods.

To start the node, use "holdfast up".`,
		Example: "  holdfast start shop && holdfast wait shop",
	})
}

func newPause(g *global) *cobra.Command {
	return switchCommand(g, (*control.Client).PauseApplication, `%[1]s is paused: the node leaves its objects as they are until "holdfast resume %[1]s".`, &cobra.Command{
		Use:   "pause APP",
		Short: "Leave an application's objects alone, for a repair with kubectl",
		Long: `Stops the node from applying, reverting, pruning and rolling back the objects of
an application. Its pods keep running. The application stays paused, also after
a reboot, until "holdfast resume".`,
		Example: `  holdfast pause shop
  holdfast kubectl set env deployment/shop LOG_LEVEL=debug
  holdfast resume shop`,
	})
}

func newResume(g *global) *cobra.Command {
	return switchCommand(g, (*control.Client).ResumeApplication, `%s follows its files again.`, &cobra.Command{
		Use:   "resume APP",
		Short: "Apply a paused application's files again",
		Long: `Ends a pause. The node applies the edits that were made meanwhile, and reverts
changes that kubectl has made to the fields that a manifest sets. A workload that
was scaled to zero starts again. "holdfast status" names the other fields of
workloads that kubectl has set.`,
		Example: "  holdfast resume shop",
	})
}

// switchCommand completes a command that sends one request about an application. result is the format of
// its output, whose argument is the application's name.
func switchCommand(g *global, request func(*control.Client, context.Context, string) error, result string, cmd *cobra.Command) *cobra.Command {
	cmd.Args = applicationArgs(1)
	cmd.ValidArgsFunction = g.completeApplication
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		client, app, err := openApplication(cmd, g, args[0])
		if err != nil {
			return err
		}

		done := announceIfSlow(cmd, "Waiting for "+app.Name+" to "+cmd.Name())
		err = request(client, cmd.Context(), app.Name)
		done()
		if err != nil {
			return err
		}
		fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), result+"\n", shellword.Quote(app.Name))
		return nil
	}
	return cmd
}
