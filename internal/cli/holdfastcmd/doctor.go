package holdfastcmd

import (
	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

func newDoctor(g *global) *cobra.Command {
	var (
		f      upflags.Flags
		format cli.Format
		strict bool
	)
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check whether this host can run a node",
		Long: `Checks this host as "holdfast up" with the same flags would use it. It reports
what prevents a node from running, what may cause problems, and the remedies. It
tries mounts, cgroups and a network in scratch places, and leaves no change. It
works before a node is started or while one is running.

The exit code is 0 if a node can run and 4 if it cannot; with --strict, a
warning also gives 4.`,
		Example: `  sudo holdfast doctor
  sudo holdfast doctor --config node.yaml
  sudo holdfast doctor -o json | jq '.[] | select(.level == "error")'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			g.applyTo(&f, cmd)
			cfg, err := f.Resolve("", cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			findings := inspect.Host(cmd.Context(), cfg)
			if err := nodeview.PrintFindings(cmd.OutOrStdout(), findings, format); err != nil {
				return err
			}

			worst := doctor.Worst(findings)
			isStrictFailure := strict && worst == doctor.Warning
			if worst == doctor.Error || isStrictFailure {
				return &exitError{code: exitProblems}
			}
			return nil
		},
	}
	f.BindSettings(cmd.Flags())
	cmd.Flags().BoolVar(&strict, "strict", false, "fail on warnings too")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}
