package holdfastcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

func newRollback(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "rollback FILE",
		Short: "Return a manifest file to its last good version",
		Long: `Applies the last good version of a file in the manifest directory, after an edit
that has failed or has not yet proved itself. The node does this by itself,
unless the new version may have changed data: check first that the old version
can read it. The file is left unchanged, and its next edit is applied as usual.

FILE is the name that "holdfast status" shows, or a path to that file. The name
of a file in the manifest repository begins with "git:".`,
		Example:           `  holdfast rollback myapp.yaml`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cli.CompleteManifests,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			in, err := g.open()
			if err != nil {
				return err
			}
			if err := checkAPI(in); err != nil {
				return err
			}
			settings, err := nodeconfig.LoadSaved(in)
			if err != nil {
				return err
			}
			dir := cmp.Or(settings.ManifestDir, in.ManifestDir())
			file := manifestName(dir, args[0])

			rolledBack, err := control.NewClient(in.ControlSocket()).Rollback(cmd.Context(), file)
			if err != nil {
				return fmt.Errorf("roll back %s: %w", file, err)
			}
			if !rolledBack {
				return nothingToRollBack(dir, file)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s is returning to its last good version; \"holdfast status\" shows the progress.\n", file)
			return nil
		},
	}
}

// manifestName returns the name, relative to the manifest directory, of the file that an argument
// refers to. A name in that directory takes precedence over a path from the working directory.
func manifestName(dir, arg string) string {
	if manifestdir.InRevision(arg) {
		return arg
	}
	if filepath.IsLocal(arg) {
		if _, err := os.Lstat(filepath.Join(dir, arg)); err == nil {
			return filepath.Clean(arg)
		}
	}
	path, err := filepath.Abs(arg)
	if err != nil {
		return arg
	}
	name, err := filepath.Rel(dir, path)
	if err != nil || !filepath.IsLocal(name) {
		return arg
	}
	return name
}

func nothingToRollBack(dir, file string) error {
	if manifestdir.InRevision(file) {
		return fmt.Errorf(`%s has nothing to roll back: check its name in "holdfast sources"; to return to an older version, revert the commit`, file)
	}
	if _, err := os.Lstat(filepath.Join(dir, file)); err != nil {
		return fmt.Errorf(`%s is not in the manifest directory %s: use the name that "holdfast status" shows, which begins with %q for a file of a repository`, file, dir, manifestdir.RevisionPrefix)
	}
	return fmt.Errorf("%s has nothing to roll back: the node retains no version before the active one; to return to one, edit the file", file)
}
