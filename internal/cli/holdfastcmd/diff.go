package holdfastcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

// directoryHelp says how diff and check interpret a directory.
const directoryHelp = `A directory is that of one application if it is a subdirectory of the manifest
directory, or a copy of one. It stands for the whole manifest directory if it is
a copy of that. Any other directory is a new application, unless it has manifests
in subdirectories, is a git checkout, or has "manifests" in its name.`

const wholeUsage = "treat a directory as the whole manifest directory, and never as one application"

func newDiff(g *global) *cobra.Command {
	var format cli.Format
	var cfg inspect.DiffConfig
	cmd := &cobra.Command{
		Use:   "diff [DIR|FILE...]",
		Short: "Show what manifests would change on the node",
		Long: `Compares manifests with the node's applied state, and changes nothing. It shows
each object that would be added, updated or removed, with the changed fields and
the effect on its pod. A change that erases data says so. Values of Secrets are
masked.

If you name a directory, diff shows the objects that are missing from it as
removed: those of its application, or all if it stands for the whole manifest
directory. If you name files, diff compares only the objects in those files.
Without arguments, diff compares the node's own manifest directory, which shows
the edits that are not applied.

` + directoryHelp + `

The applied state is read from the root directory, so the node need not be
running. On a running node, diff also reports the edits that the node would
hold, and new pods whose name conflicts with a pod from another source. diff
pulls no image, renders no chart, and names what it has not checked.

The exit code is 0 if there is no difference, 1 if there is one or a document
would be rejected, and 2 if the comparison failed.`,
		Example: `  holdfast diff                     # edits that are not applied
  holdfast diff ~/shop              # one application
  holdfast diff --whole ~/new-manifests
  holdfast diff web.yaml
  holdfast diff --repository ~/fleet
  holdfast diff -o json | jq '.changes[] | select(.erasesData)'`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("repository") && (cfg.WorkTree == "" || len(args) > 0) {
				return &exitError{exitCannotRun, errors.New("--repository needs the directory of a work tree, and takes no other arguments")}
			}
			in, err := g.open()
			if err != nil {
				return &exitError{exitCannotRun, err}
			}
			report, err := fetchReport(cmd.Context(), in)
			if err != nil {
				return &exitError{exitCannotRun, err}
			}
			cfg.Paths = args
			found, err := inspect.Diff(cmd.Context(), in, cfg, *report)
			if err != nil {
				return &exitError{exitCannotRun, err}
			}
			if err := nodeview.PrintDiff(cmd.OutOrStdout(), found, format); err != nil {
				return &exitError{exitCannotRun, err}
			}
			if !found.None() {
				// As for diff(1), the exit code 1 reports a difference.
				return &exitError{code: exitFailed}
			}
			return nil
		},
		ValidArgsFunction: cli.CompleteManifests,
	}
	cmd.Flags().StringVar(&cfg.WorkTree, "repository", "", "work tree of the manifest repository, to compare with the applied commit")
	cmd.Flags().BoolVar(&cfg.Whole, "whole", false, wholeUsage)
	cmd.Flags().VarP(&format, "output", "o", "output format")
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitCannotRun, err} })
	return cmd
}
