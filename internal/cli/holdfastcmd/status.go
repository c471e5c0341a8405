package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

func newStatus(g *global) *cobra.Command {
	var format cli.Format
	var past, ready bool
	cmd := &cobra.Command{
		Use:   "status [APP]",
		Short: "Show the node's applications and problems",
		Long: `Shows a row for each application, every problem with its cause and remedy, and
the workloads, Services and pods that belong to no application. An error is
something that is broken now; a warning may become one. "-o wide" shows all
workloads, Services, pods, backups, components, sources and image archives.
Without it, repeated warnings are counted, and so are the good applications of
a node that has more than 16.

With a name, it shows the details of that application, and only its errors count.
The name of a workload or pod stands for its application.

With the kubeconfig of an account for one namespace, it shows that namespace.

The exit code is 0 if the node is ready and has no errors, 4 if it is not ready
or has errors, and 3 if it is not running.`,
		Example: `  holdfast status
  holdfast status shop
  holdfast status --past   # what happened last night
  holdfast status --kubeconfig edge-1.kubeconfig   # from another host
  holdfast status -o json | jq -r '.faults[].code'`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: g.completeApplication,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && (ready || past) {
				return errors.New("--ready and --past apply to the node, not to an application")
			}
			in, report, err := openReport(cmd.Context(), g)
			if err != nil {
				return err
			}
			if len(args) > 0 {
				return showApplication(cmd, in, report, args[0], format)
			}
			if ready {
				return checkReadiness(report)
			}
			if past && report.IsRunning() {
				return nodeview.PrintPast(cmd.OutOrStdout(), report, format, time.Now())
			}

			report.Past = nil
			if err := nodeview.PrintReport(cmd.OutOrStdout(), report, format, time.Now()); err != nil {
				return err
			}
			noteRootDir(cmd, in, format, slices.Concat(report.Problems, report.Warnings))

			switch {
			case !report.IsRunning():
				return &exitError{code: exitNotRunning}
			case len(report.Problems) > 0 || !report.Ready:
				return &exitError{code: exitProblems}
			default:
				return nil
			}
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	g.addRemoteFlags(cmd)
	cmd.Flags().BoolVar(&past, "past", false, "list the past problems, failed exits and revisions of the last week instead; they do not affect the exit code")
	cmd.Flags().BoolVar(&ready, "ready", false, "print nothing, and exit with 0 if the node is ready, whatever its problems; for health checks")
	cmd.MarkFlagsMutuallyExclusive("ready", "past")
	cmd.MarkFlagsMutuallyExclusive("ready", "output")
	return cmd
}

// openReport returns the report of the selected node, with its instance. A node on another host has the default one,
// so that no remedy is adapted to this host.
func openReport(ctx context.Context, g *global) (*instance.Instance, *control.Report, error) {
	if !g.isRemote() {
		in, err := g.open()
		if err != nil {
			return nil, nil, &exitError{exitNotRunning, noLocalNode(err)}
		}
		report, err := fetchReport(ctx, in)
		return in, report, err
	}

	client, err := connectRemote(ctx, g)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	report, err := client.Report(ctx)
	return &instance.Instance{Root: instance.DefaultRoot}, report, err
}

func showApplication(cmd *cobra.Command, in *instance.Instance, r *control.Report, name string, format cli.Format) error {
	report := func(context.Context) (*control.Report, error) { return r, nil }
	target, err := lookUp(cmd.Context(), r.Applications, report, name, defaultScope())
	if err != nil {
		if p := r.Incomplete(); p != nil && len(r.Applications) == 0 {
			return &exitError{exitProblems, errors.New(cli.Visible(p.Message + "; " + string(p.Hint)))}
		}
		return cmp.Or(checkReadiness(r), err) // A node that is not ready may not know its applications.
	}
	app, err := shownApplication(cmd, target)
	if err != nil {
		return err
	}
	details := appstatus.Of(r, app)
	if err := nodeview.PrintApplication(cmd.OutOrStdout(), details, format, time.Now()); err != nil {
		return err
	}
	noteRootDir(cmd, in, format, slices.Concat(details.Problems, details.Warnings))
	noteIncomplete(cmd, r)

	if len(details.Problems) > 0 {
		return &exitError{code: exitProblems}
	}
	return checkReadiness(r)
}

func checkReadiness(r *control.Report) error {
	switch {
	case !r.IsRunning():
		return &exitError{exitNotRunning, errors.New("the node is not running")}
	case !r.Ready:
		return &exitError{exitProblems, errors.New(`the node is not ready: see "holdfast status"`)}
	default:
		return nil
	}
}

// noteIncomplete warns of an incomplete report, for the commands that print only a part of it.
func noteIncomplete(cmd *cobra.Command, r *control.Report) {
	if p := r.Incomplete(); p != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "Warning: this report is incomplete: "+cli.Visible(p.Message))
	}
}

// noteRootDir says how to direct the remedies at a node that the command line has selected.
func noteRootDir(cmd *cobra.Command, in *instance.Instance, format cli.Format, problems []health.Problem) {
	if format != cli.Table && format != cli.Wide {
		return
	}
	omitsRootDir := func(p health.Problem) bool { return suggestsDefaultNode(string(p.Hint), "") }
	if in.Root != instance.DefaultRoot && cmd.Flags().Changed("root-dir") && slices.ContainsFunc(problems, omitsRootDir) {
		fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "\nIn the remedies above, write %q for this node.\n", in.Holdfast())
	}
}

// fetchReport fetches the node's report, or builds it from disk if the node is not running. The PID
// of a report from disk is 0.
func fetchReport(ctx context.Context, in *instance.Instance) (*control.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	report, err := control.NewClient(in.ControlSocket()).Report(ctx)
	if !errors.Is(err, control.ErrNotRunning) {
		return report, err
	}
	if err := in.CheckLocal(); err != nil {
		return nil, err
	}
	report, err = inspect.Offline(ctx, in)
	if err != nil {
		return nil, err
	}
	for i := range report.Problems {
		report.Problems[i].Hint = shellword.Remedyf("start it with %q", in.UpCommand())
	}
	return report, nil
}
