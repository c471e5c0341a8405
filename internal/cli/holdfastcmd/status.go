package holdfastcmd

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

func newStatus(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the node's components, pods and problems",
		Long: `Shows the node's components, its pods, and every problem with its object, file
and line.

The exit code is 0 if the node is ready and has no problems, 4 if it is not ready
or has problems, and 3 if it is not running.`,
		Example: "  holdfast status\n  holdfast status -o wide\n  holdfast status -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := g.open()
			if err != nil {
				return &exitError{exitNotRunning, err}
			}
			report, err := fetchReport(cmd.Context(), in)
			if err != nil {
				return err
			}
			if err := nodeview.PrintReport(cmd.OutOrStdout(), report, format, time.Now()); err != nil {
				return err
			}
			switch {
			case report.PID == 0:
				return &exitError{code: exitNotRunning}
			case len(report.Problems) > 0 || !report.Ready:
				return &exitError{code: exitProblems}
			default:
				return nil
			}
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

// fetchReport fetches the node's report, or builds it from disk if the node is not running.
func fetchReport(ctx context.Context, in *instance.Instance) (*control.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	report, err := control.NewClient(in.ControlSocket()).Report(ctx)
	if !errors.Is(err, control.ErrNotRunning) {
		return report, err
	}
	if report, err = inspect.Offline(ctx, in); err != nil {
		return nil, err
	}
	for i := range report.Problems {
		report.Problems[i].Hint = `start it with "holdfast up --detach` + rootDirFlag(in) + `"`
	}
	return report, nil
}
