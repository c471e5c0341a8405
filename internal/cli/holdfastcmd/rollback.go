package holdfastcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func newRollback(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "rollback APP [REVISION]",
		Short: "Return an application to an earlier revision",
		Long: `Undoes the last change, or applies a good revision that "holdfast history" lists.
If the last change is unclear, as when an edit is held, it asks for a revision.
Data is not rolled back: check first that the old version can read it. If the
revision uses another claim or host directory, and that lacks a later write, the
rollback is rejected.

Your files are not changed. The node runs the older revision until you edit them.

In place of APP, you can give a file's path, or its name in "holdfast status".
That only undoes a change of the file's application that has failed or is still
on trial.`,
		Example: `  holdfast rollback shop
  holdfast rollback shop 7`,
		Args:              applicationArgs(2),
		ValidArgsFunction: g.completeRollback,
		RunE: func(cmd *cobra.Command, args []string) error {
			revision := 0
			if len(args) == 2 {
				var err error
				if revision, err = strconv.Atoi(args[1]); err != nil || revision < 1 {
					return fmt.Errorf("revision %q: want a number that %q lists", args[1], shellword.Command("holdfast history", args[0]))
				}
			}
			in, err := openRunning(cmd, g)
			if err != nil {
				return err
			}
			if len(args) == 1 && namesFile(args[0]) {
				return rollBackFile(cmd, in, args[0])
			}
			return rollBackApplication(cmd, g, args[0], revision)
		},
	}
}

// namesFile reports whether an argument names a manifest file rather than an application.
func namesFile(arg string) bool {
	name := filepath.Base(strings.TrimPrefix(arg, manifestdir.RevisionPrefix))
	return manifest.IsManifest(name) || name == "Kustomization"
}

func rollBackApplication(cmd *cobra.Command, g *global, name string, revision int) error {
	client, app, err := openApplication(cmd, g, name)
	if err != nil {
		return err
	}

	done := announceIfSlow(cmd, "Checking the earlier revision of "+app.Name)
	revision, err = client.RollBackApplication(cmd.Context(), app.Name, revision)
	done()
	if err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%s is returning to revision %d until its files change; %q shows the progress.\n",
		app.Name, revision, suggest(cmd, "status", app.Name))
	return nil
}

func rollBackFile(cmd *cobra.Command, in *instance.Instance, arg string) error {
	settings, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	dir := cmp.Or(settings.ManifestDir, in.ManifestDir())
	file := manifestName(dir, arg)

	rolledBack, err := control.NewClient(in.ControlSocket()).Rollback(cmd.Context(), file)
	if err != nil {
		return fmt.Errorf("roll back %s: %w", file, err)
	}
	if !rolledBack {
		return nothingToRollBack(dir, file)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s is returning to its last good version; %q shows the progress.\n", file, suggest(cmd, "status"))
	return nil
}

// completeRollback completes the name of an application, and then the numbers of its good revisions.
func (g *global) completeRollback(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) != 1 {
		return g.completeApplication(cmd, args, prefix)
	}
	target, _ := objectname.New(g.applicationsToComplete(cmd)).Resolve(args[0], defaultScope())
	app, _ := target.Owner() // An unknown application has no revisions.
	var numbers []string
	for _, r := range app.History {
		if r.Outcome == appstatus.Good && r.Number != app.Revision {
			numbers = append(numbers, cobra.CompletionWithDesc(strconv.Itoa(r.Number), r.Time.Local().Format(time.DateTime)))
		}
	}
	return numbers, cobra.ShellCompDirectiveNoFileComp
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
	name, ok := fspath.Rel(path, dir)
	if !ok {
		return arg
	}
	return name
}

func nothingToRollBack(dir, file string) error {
	if manifestdir.InRevision(file) {
		return fmt.Errorf(`%s has nothing to roll back: check its name in "holdfast sources"; to return to an older revision, name its application`, file)
	}
	if _, err := os.Lstat(filepath.Join(dir, file)); err != nil {
		return fmt.Errorf(`%s is not in the manifest directory %s: use the name that "holdfast status" shows, which begins with %q for a file of a repository`, file, dir, manifestdir.RevisionPrefix)
	}
	return fmt.Errorf("%s has nothing to roll back: no change of it has failed or is on trial; to return to an older revision, name its application", file)
}
