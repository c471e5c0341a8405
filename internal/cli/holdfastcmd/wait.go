package holdfastcmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
)

func newWait(g *global) *cobra.Command {
	var (
		format  cli.Format
		commit  string
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "wait [APP...]",
		Short: "Wait for the outcome of an edit or a commit",
		Long: `Waits until the latest change of each application is good, held, failed or rolled
back. Every edit that was written before the command counts. An application that
you name must also run, and its pods must be ready: a pod that waits for another
pod's data is a failure. Without a name, stopped and paused applications are left
out, and any invalid manifest is a failure. The name of a workload or pod stands
for its application.

A workload that belongs to no application, such as one from kubectl or Helm, is
awaited until its rollout has finished, or until the Job has ended. Without a
name, an account for one namespace awaits its applications and all such workloads.

While an application waits for an image, the command prints the progress of the
download. The default timeout does not run while bytes arrive; a --timeout that
you set does.

With --commit, the node first fetches its repository until the ref points to that
commit. Without a name, only the repository's applications then count.

The states are those of "holdfast status", except that the problems of backups do
not count. The exit code is 0 if every application is Good, 4 if one is not, 124
after the timeout, 3 if the node is not running, and 1 after another error, such
as a later commit that has replaced the awaited one.`,
		Example: `  cp shop.yaml /var/lib/holdfast/manifests && holdfast wait shop
  holdfast wait --commit "$(git rev-parse HEAD)" --timeout 30m
  holdfast wait --kubeconfig ci.kubeconfig shop   # from another host`,
		ValidArgsFunction: g.completeApplications,
		RunE: func(cmd *cobra.Command, names []string) error {
			if cmd.Flags().Changed("commit") && !commitPrefix.MatchString(commit) {
				return fmt.Errorf("--commit %q: want at least 7 digits of the commit's hash", commit)
			}
			if timeout < 0 {
				return fmt.Errorf("--timeout %s: want a positive duration, or 0 for no limit", timeout)
			}
			client, err := connect(cmd, g)
			if err != nil {
				return err
			}

			w := &waiter{node: client, names: names, commit: commit, progress: cmd.ErrOrStderr(), fixedTimeout: cmd.Flags().Changed("timeout")}
			return w.run(cmd.Context(), timeout, cmd.OutOrStdout(), format)
		},
	}
	cmd.Flags().StringVar(&commit, "commit", "", "hash of the manifest repository's commit to wait for")
	cli.DurationVar(cmd.Flags(), &timeout, "timeout", 15*time.Minute, "how long to wait; 0 means no limit")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	g.addRemoteFlags(cmd)
	return cmd
}

// run waits, and prints the outcome. Its error determines the exit code.
func (w *waiter) run(ctx context.Context, timeout time.Duration, out io.Writer, format cli.Format) error {
	result, err := w.wait(ctx, timeout)
	if err != nil {
		return err
	}
	apps := result.shown
	if format == cli.JSON || format == cli.YAML {
		apps = result.apps
	}
	if err := nodeview.PrintOutcomes(out, apps, result.workloads, result.problems, format, time.Now()); err != nil {
		return err
	}
	for _, p := range result.outdated {
		fmt.Fprintln(w.progress, "Warning: "+cli.Visible(p.String()))
	}
	if result.failed {
		return &exitError{code: exitProblems}
	}
	return nil
}
