package holdfastcmd

import (
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func newSources(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "sources",
		Short: "Show where the node's pods come from",
		Long: `Shows each source of pods: its state, its last successful read, the objects that
it provides with file and line, problems in its documents, and ignored files.
It names each application whose latest change is not good. For a manifest
repository it adds the accepted commit and its outcome, a rejected one with its
causes, and the last contact. More than 16 objects are listed only with -o wide.

An unavailable source removes nothing: its last valid content remains applied.
The states are:

  ok         the last read succeeded
  failing    a read has succeeded, but the last one failed
  restored   no read has succeeded since the node started; the content is from disk
  silent     no read has ever succeeded

The exit code is 0 if every source is ok and has neither a problem nor a change
that is held, failed or rolled back. It is 4 if not, and 3 if the node is not
running; the saved state is then shown.`,
		Example: `  holdfast sources
  holdfast sources -o wide
  holdfast sources -o json | jq '.[].faults[]'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := g.open()
			if err != nil {
				return &exitError{exitNotRunning, err}
			}
			report, err := fetchReport(cmd.Context(), in)
			if err != nil {
				return err
			}
			if err := nodeview.PrintSources(cmd.OutOrStdout(), report.Sources, report.Applications, format, time.Now()); err != nil {
				return err
			}
			noteIncomplete(cmd, report)
			switch {
			case report.PID == 0:
				return &exitError{code: exitNotRunning}
			case slices.ContainsFunc(report.Sources, control.Source.Unhealthy), slices.ContainsFunc(report.Applications, appstatus.ChangeFailed):
				return &exitError{code: exitProblems}
			default:
				return nil
			}
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	cmd.AddCommand(newSourcesFetch(g), newSourcesForget(g))
	return cmd
}
