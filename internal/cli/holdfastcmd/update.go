package holdfastcmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func newUpdate(g *global) *cobra.Command {
	var format cli.Format
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "update [APP]",
		Short: "Update applications to the images that their tags name now",
		Long: `Resolves the image tags of an application again. If one has moved, the node pulls
the image and applies a new revision, which is checked and rolled back like any
other. The tags themselves stay as they are written. The image of a CronJob is
pulled for its next run, and is not rolled back. A HelmChart whose version is a
range, such as 1.2.x, gets the newest chart in that range. One without a version
gets the newest chart of all.

Without a name, it updates every application that is neither stopped nor paused,
and skips the images that were rolled back. If one application fails, the others
are still updated, and the exit code is 1.`,
		Example: `  holdfast update --dry-run   # list what is newer
  holdfast update shop && holdfast wait shop`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: g.completeApplication,
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := connect(cmd, g)
			if err != nil {
				return err
			}
			apps, err := client.Applications(cmd.Context())
			if err != nil {
				return fmt.Errorf("list the applications: %w", err)
			}
			if len(args) > 0 {
				target, err := lookUp(cmd.Context(), apps, client.Report, args[0], defaultScope())
				if err != nil {
					return err
				}
				app, err := target.Whole(cmd.Name())
				if err != nil {
					return err
				}
				apps = []control.Application{app}
			}

			notes := cli.Escape(cmd.ErrOrStderr())
			var updates []nodeview.Update
			var errs []error
			skipped := false
			for _, app := range apps {
				isNew := app.Revision == 0 && app.State == appstatus.Checking // It is still downloading its first images.
				if len(args) == 0 && (isNew || appstatus.Suspended(app)) {
					fmt.Fprintf(notes, "Skipping %s, which is %s.\n", app.Name, app.State)
					continue
				}
				done := announceIfSlow(cmd, "Waiting for the images of "+app.Name)
				stop := followDownloads(cmd.Context(), client, func() []string { return []string{app.Name} }, cmd.ErrOrStderr(), func() {})
				moved, err := client.UpdateApplication(cmd.Context(), app.Name, control.UpdateOptions{DryRun: dryRun, SkipRolledBack: len(args) == 0})
				stop()
				done()
				if err != nil {
					errs = append(errs, err)
				}
				for _, image := range moved {
					if image.Skipped {
						skipped = true
						fmt.Fprintf(notes, "Skipping the newest %s, which was rolled back; %q tries it again.\n", image.Image, suggest(cmd, "update", app.Name))
						continue
					}
					updates = append(updates, nodeview.Update{Application: app.Name, ImageUpdate: image})
				}
			}

			if err := nodeview.PrintUpdates(cmd.OutOrStdout(), updates, format); err != nil {
				return err
			}
			switch {
			case len(updates) == 0 && len(errs) == 0 && !skipped:
				fmt.Fprintln(notes, "No tag has moved.")
			case len(updates) > 0 && !dryRun:
				fmt.Fprintf(notes, "The update has begun; %q waits for the outcome.\n", suggest(cmd, "wait"))
			}
			// An error names its application, unless the cause is the node's.
			return errors.Join(slices.CompactFunc(errs, func(a, b error) bool { return a.Error() == b.Error() })...)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the tags that have moved, and change nothing")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}
