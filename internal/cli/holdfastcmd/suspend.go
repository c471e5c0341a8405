package holdfastcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func newPause(g *global) *cobra.Command {
	result := func(cmd *cobra.Command, app string) string {
		return fmt.Sprintf("%s is paused: the node leaves its objects as they are until %q.", app, suggest(cmd, "resume", app))
	}
	return switchCommand(g, (*control.Client).PauseApplication, result, &cobra.Command{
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
	result := func(_ *cobra.Command, app string) string { return app + " follows its files again." }
	return switchCommand(g, (*control.Client).ResumeApplication, result, &cobra.Command{
		Use:   "resume APP",
		Short: "Apply a paused application's files again",
		Long: `Ends a pause. The node applies the edits that were made meanwhile, and reverts
changes that kubectl has made to the fields that a manifest sets. A workload that
was scaled to zero starts again. "holdfast status" names the other fields of
workloads that kubectl has set.`,
		Example: "  holdfast resume shop",
	})
}

// switchCommand completes a command that sends one request about an application. result returns its output.
func switchCommand(g *global, request func(*control.Client, context.Context, string) error, result func(cmd *cobra.Command, app string) string, cmd *cobra.Command) *cobra.Command {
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
		fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), result(cmd, app.Name))
		return nil
	}
	return cmd
}
