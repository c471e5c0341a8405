package holdfastcmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
)

func newHistory(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "history APP",
		Short: "List the last ten revisions of an application",
		Long: `Lists the revisions that the node has applied, with their time, commit, outcome
and images. "holdfast rollback" returns to one whose outcome is Good. Replaced
means that a newer revision was applied before the node knew whether this one
worked.`,
		Example: `  holdfast history shop
  holdfast history shop -o wide   # whole commits and digests`,
		Args:              applicationArgs(1),
		ValidArgsFunction: g.completeApplication,
		RunE: func(cmd *cobra.Command, args []string) error {
			_, target, err := openTarget(cmd, g, args[0])
			if err != nil {
				return err
			}
			app, err := shownApplication(cmd, target)
			if err != nil {
				return err
			}
			return nodeview.PrintHistory(cmd.OutOrStdout(), app, format, time.Now())
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	g.addRemoteFlags(cmd)
	return cmd
}
