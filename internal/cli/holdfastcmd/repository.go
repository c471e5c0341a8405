package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// commitPrefix matches a commit's name, or an abbreviation as git prints it.
var commitPrefix = regexp.MustCompile(`^[0-9a-f]{7,40}$`)

func newSourcesFetch(g *global) *cobra.Command {
	var confirm string
	cmd := &cobra.Command{
		Use:   "fetch",
		Short: "Fetch the manifest repository now",
		Long: `Makes the node poll its manifest repository, and waits until it has accepted or
rejected the commit. A commit that had problems before is checked again. It then
shows the outcome as far as it is known; "holdfast wait" waits for the rest.

The exit code is 4 if the commit is rejected, has an invalid file, or has an
application that is held, failed or rolled back. It is 1 if the repository cannot
be fetched, and otherwise 0.`,
		Example: `  holdfast sources fetch
  holdfast sources fetch --confirm 3f2a9c1e7b40   # this commit may remove all objects`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("confirm") && !commitPrefix.MatchString(confirm) {
				return fmt.Errorf(`--confirm %q: want at least 7 digits of the commit that "holdfast status" shows`, confirm)
			}
			in, err := openRunning(cmd, g)
			if err != nil {
				return err
			}
			return fetchRepository(cmd.Context(), in, confirm, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&confirm, "confirm", "", "commit that may remove all objects of the repository")
	return cmd
}

// fetchRepository makes a node fetch, and prints the outcome.
func fetchRepository(ctx context.Context, in *instance.Instance, confirm string, out io.Writer) error {
	client := control.NewClient(in.ControlSocket())
	if err := client.FetchRepository(ctx, confirm); err != nil {
		return fmt.Errorf("fetch the manifest repository: %w", err)
	}
	apps, err := checkedApplications(ctx, client)
	if err != nil {
		return fmt.Errorf("list the applications: %w", err)
	}
	source, err := repositorySource(ctx, in)
	if err != nil {
		return err
	}

	nodeview.PrintRepository(out, source, apps, time.Now())
	r := source.Repository
	if r.Rejected != nil || (r.Applied != nil && len(r.Applied.Problems) > 0) || slices.ContainsFunc(apps, appstatus.ChangeFailed) {
		return &exitError{code: exitProblems}
	}
	return nil
}

// checkedApplications returns the repository's applications. It gives their checks a moment to end, which
// most do unless they pull an image.
func checkedApplications(ctx context.Context, client *control.Client) ([]control.Application, error) {
	const timeout, interval = 2 * time.Second, 250 * time.Millisecond
	deadline := time.Now().Add(timeout)
	for {
		apps, err := client.Applications(ctx)
		if err != nil {
			return nil, err
		}
		apps = appstatus.InSource(apps, control.SourceGit)
		if time.Now().After(deadline) || !slices.ContainsFunc(apps, func(app control.Application) bool { return app.State == appstatus.Checking }) {
			return apps, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(interval):
		}
	}
}

func newSourcesForget(g *global) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "forget",
		Short: "Remove the objects of a repository that is no longer configured",
		Long: `A node keeps the last revision of a repository that its settings no longer
name. This command deletes that revision, so its objects are pruned like those
of deleted files: claims and their data are kept. An object that the
manifest directory also defines is taken over from there, without a restart.

Without --yes, it lists the objects of the revision and changes nothing.`,
		Example: "  holdfast sources forget\n  holdfast sources forget --yes",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openRunning(cmd, g)
			if err != nil {
				return err
			}
			source, err := repositorySource(cmd.Context(), in)
			if err != nil {
				return err
			}
			out := cli.Escape(cmd.OutOrStdout())
			if !yes {
				fmt.Fprintln(out, "These objects are pruned, unless the manifest directory defines them:")
				for _, o := range source.Objects {
					fmt.Fprintf(out, "  %s %s (%s)\n", o.Kind, cli.Visible(o.Name), cli.Visible(o.Place))
				}
				return errors.New("nothing was removed: repeat the command with --yes")
			}
			if err := control.NewClient(in.ControlSocket()).ForgetRepository(cmd.Context()); err != nil {
				return err
			}
			fmt.Fprintln(out, "The stored revision is deleted, and its objects are being pruned.")
			return nil
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "delete the stored revision")
	return cmd
}

// openRunning returns the instance of a node that runs, for a command that needs root.
func openRunning(cmd *cobra.Command, g *global) (*instance.Instance, error) {
	if err := cli.NeedRoot(cmd); err != nil {
		return nil, err
	}
	in, err := g.open()
	if err != nil {
		return nil, err
	}
	return in, checkAPI(in)
}

func repositorySource(ctx context.Context, in *instance.Instance) (control.Source, error) {
	report, err := fetchReport(ctx, in)
	if err != nil {
		return control.Source{}, err
	}
	source, ok := findRepository(report)
	if !ok {
		return control.Source{}, errNoRepository
	}
	return source, nil
}

var errNoRepository = errors.New("the node has no manifest repository")

func findRepository(r *control.Report) (_ control.Source, ok bool) {
	for _, source := range r.Sources {
		if source.Repository != nil {
			return source, true
		}
	}
	return control.Source{}, false
}
