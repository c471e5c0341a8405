package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/datamove"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func newStop(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "stop APP | WORKLOAD",
		Short: "Stop an application or a workload, and keep its data",
		Long: `Removes the workloads of an application, and returns when their pods are gone.
Its claims, Services and other objects are kept, and a Job runs to its end.
The application stays stopped, also after a reboot, until "holdfast start".
A static pod, which is a Pod in a manifest, keeps running.

With a workload's name, it removes only that workload. The others keep running,
but the application is paused until the start, so its edits wait.

The stop is rejected if it would erase data in a VOLUME of an image. The command
warns if a workload would not start again.

To stop the whole node, use "holdfast down".` + namesHelp,
		Example:           "  holdfast stop shop\n  holdfast stop shop/worker",
		Args:              applicationArgs(1),
		ValidArgsFunction: g.completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error {
			client, target, err := openStoppable(cmd, g, args[0])
			if err != nil {
				return err
			}
			// A node that is too busy to report must still be able to stop an application.
			ctx, cancel := context.WithTimeout(cmd.Context(), 10*time.Second)
			defer cancel()
			var jobs string
			if report, err := client.Report(ctx); err == nil {
				jobs = runningJobs(report, target)
				warnOfFailingStart(cmd, report, target)
				warnOfWaitingPods(cmd, report, target)
			}

			done := announceIfSlow(cmd, "Waiting for "+args[0]+" to stop")
			if target.IsApplication() {
				err = client.StopApplication(cmd.Context(), target.Application.Name)
			} else {
				err = client.StopWorkload(cmd.Context(), target.Application.Name, target.Object)
			}
			done()
			if err == nil {
				fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), stopResult(target, selectedNode(cmd))+jobs)
			}
			return err
		},
	}
	addNamespaceFlag(cmd)
	return cmd
}

// warnOfFailingStart names the workloads of a target that would not start again after a stop.
func warnOfFailingStart(cmd *cobra.Command, r *control.Report, target objectname.Target) {
	for _, p := range r.Warnings {
		if p.Code == health.WouldNotRestart && slices.Contains(workloadsOf(target), p.Object) {
			fmt.Fprintln(cmd.ErrOrStderr(), cli.WithRemedy(fmt.Sprintf("Warning: %s would not start again: %s", p.Object, p.Message), p.Hint))
		}
	}
}

// warnOfWaitingPods says what a stop means for the workloads that wait for room.
func warnOfWaitingPods(cmd *cobra.Command, r *control.Report, target objectname.Target) {
	for _, p := range slices.Concat(r.Problems, r.Warnings) {
		waitsForRoom := p.Code == health.PodUnschedulable && unschedulable.Parse(p.Message).Has(unschedulable.TooManyPods, unschedulable.Insufficient)
		if !waitsForRoom || target.Application.Stopped || slices.Contains(workloadsOf(target), p.Object) {
			continue
		}
		outcome, remedy := "may take the place that this stop frees", shellword.Remedyf("if a later start does not fit, stop that workload first")
		if target.Application.State == appstatus.Held {
			outcome, remedy = "this stop frees none, because an edit is held", "to free the place, undo the edit"
		}
		fmt.Fprintln(cmd.ErrOrStderr(), cli.WithRemedy(fmt.Sprintf("Warning: %s waits for room, and %s.", p.Object, outcome), remedy))
	}
}

func newStart(g *global) *cobra.Command {
	var moveData, overwrite, withoutData bool
	cmd := &cobra.Command{
		Use:   "start APP | WORKLOAD",
		Short: "Start a stopped application or workload",
		Long: `Creates the workloads that "holdfast stop" has removed, or the one that you name.
It warns of a pod that does not fit the node, but does not wait until the pods
are ready. Starting a workload does not end the pause of "holdfast pause".

A workload does not start if its data has been moved away since the stop. An edit
that gives a program another volume is held until that volume has all files of the
old one, which this command compares. To give the data up, add --without-data. It
applies to the present files only, and deletes no claim and no host directory.

With --move-data, the command checks the edit and the free space, stops the
application and the others that write the same data, copies each volume that the
edit changes, and starts them again. The old volumes stay as they are. A partial or
outdated copy in a new volume goes to the trash; other files do so only with
--overwrite. If the command is interrupted, run it again.

To start the node, use "holdfast up".` + namesHelp,
		Example:           "  holdfast start shop && holdfast wait shop\n  holdfast start shop/db\n  holdfast start shop --move-data\n  holdfast start cache --without-data",
		Args:              applicationArgs(1),
		ValidArgsFunction: g.completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error {
			if overwrite && !moveData {
				return errors.New("--overwrite needs --move-data")
			}
			client, target, err := openStoppable(cmd, g, args[0])
			if err != nil {
				return err
			}

			name := target.Application.Name
			for flag, isSet := range map[string]bool{"--move-data": moveData, "--without-data": withoutData} {
				if isSet && !target.IsApplication() {
					return fmt.Errorf("%s applies to a whole application: add it to %q", flag, shellword.Command("holdfast start", name))
				}
			}
			if moveData {
				if err := copyData(cmd, g, name, overwrite); err != nil {
					return err
				}
			}

			done := announceIfSlow(cmd, "Waiting for "+args[0]+" to start")
			switch {
			case withoutData:
				err = client.StartApplicationWithoutData(cmd.Context(), name)
			case target.IsApplication():
				err = client.StartApplication(cmd.Context(), name)
			default:
				err = client.StartWorkload(cmd.Context(), name, target.Object)
			}
			done()
			if err != nil {
				return err
			}

			done = announceIfSlow(cmd, "Waiting for the checks of "+name)
			after, err := awaitStart(cmd.Context(), client, name)
			var unplaced []health.Problem
			if err == nil {
				unplaced = awaitPlacement(cmd.Context(), client.Report, startedServers(target, after))
			}
			done()
			if err != nil {
				return fmt.Errorf(`the node has accepted the start of %s, but its outcome is unknown; see "holdfast status": %w`, name, err)
			}

			result, warning, err := startResult(target, after, len(unplaced) > 0, selectedNode(cmd))
			if err != nil {
				return err
			}
			fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), result)
			if moveData && warning != "" {
				return errors.New("the move has not taken effect, because " + warning)
			}
			if warning != "" {
				fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), "Warning: "+warning)
			}
			for _, p := range unplaced {
				fmt.Fprintln(cmd.ErrOrStderr(), cli.WithRemedy("Warning: "+p.Summary(), p.Hint))
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&moveData, "move-data", false, "copy the data to the volumes of the pending edit, and apply that edit")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "with --move-data, put other files in a new volume into the trash")
	cmd.Flags().BoolVar(&withoutData, "without-data", false, "start, and apply the pending edit, even if a program does not get its files")
	cmd.MarkFlagsMutuallyExclusive("move-data", "without-data")
	addNamespaceFlag(cmd)
	return cmd
}

// copyData stops an application, and copies the volumes that its pending edit moves.
func copyData(cmd *cobra.Command, g *global, application string, overwrite bool) error {
	in, err := openAsRoot(cmd, g)
	if err != nil {
		return err
	}
	progress := newMeter(cmd.ErrOrStderr())
	defer progress.endLine()
	ctx, stop := interruptible(cmd)
	defer stop()
	return datamove.Run(ctx, in, application, overwrite, progress)
}

// openStoppable is openTarget for an application or one of its workloads.
func openStoppable(cmd *cobra.Command, g *global, arg string) (*control.Client, objectname.Target, error) {
	client, target, err := openTarget(cmd, g, arg)
	if err != nil {
		return nil, target, err
	}
	return client, target, checkStoppable(target, cmd.Name())
}

// checkStoppable returns an error unless the node could create a target again. command is "stop" or "start".
func checkStoppable(t objectname.Target, command string) error {
	switch kind := t.Workload.Kind; {
	case t.IsApplication():
		return nil
	case kind == "Job":
		return fmt.Errorf("%s runs once, to its end, so it is neither stopped nor started; %q shows its output", t.Workload, t.WorkloadCommand("logs"))
	case t.Application == nil && (kind == "Deployment" || kind == "StatefulSet"):
		replicas := map[string]string{"stop": "0", "start": "1"}[command]
		return fmt.Errorf("%s belongs to no application, so the node has no file to start it from: run %q",
			t.Workload, shellword.Command("holdfast kubectl scale", objectname.Of(t.Workload)).Flag("-n", t.Workload.Namespace).Flag("--replicas=", replicas))
	case t.Application == nil:
		return fmt.Errorf("%s belongs to no application: if a manifest defines it, remove it from that file; otherwise delete it with kubectl", t.Workload)
	case t.Object != t.Workload:
		return fmt.Errorf("%s is one pod of %s, which starts and replaces its pods: run %q", t.Object, t.Workload, t.WorkloadCommand(command))
	default:
		return nil
	}
}

// stopResult describes a stop that has succeeded. The target's application is as it was before.
func stopResult(t objectname.Target, in *instance.Instance) string {
	app := t.Application.Name
	result := fmt.Sprintf("%s is stopped until %q.", app, in.WithRootDir(shellword.Command("holdfast start", app)))
	if !t.IsApplication() {
		result = fmt.Sprintf("%s is stopped until %q.", t.Object, in.WithRootDir(t.WorkloadCommand("start")))
		if running, _ := otherWorkloads(t); len(running) > 0 {
			result += fmt.Sprintf("\nThe rest of %s keeps running, but is paused until then, so its edits wait.", app)
		}
	}
	for _, pod := range t.Application.StaticPods {
		result += fmt.Sprintf("\n%s is a static pod, so it is NOT stopped. To stop it, remove it from its file.", pod)
	}
	if state := t.Application.State; (state == appstatus.Held || state == appstatus.Checking) && !t.Application.AwaitsData {
		result += fmt.Sprintf("\nAn edit is waiting, and the start may apply it. If it moves data, finish the copy first; see %q.", in.WithRootDir(shellword.Command("holdfast status", app)))
	}
	return result
}

// runningJobs continues the result of a stop with a line for each pod that runs on to the end of its Job.
func runningJobs(r *control.Report, t objectname.Target) string {
	var lines strings.Builder
	for _, pod := range r.Pods {
		isOfJob := pod.Workload.Kind == "Job" || pod.Workload.Kind == "CronJob"
		if isOfJob && pod.Phase == string(v1.PodRunning) && slices.Contains(workloadsOf(t), pod.Workload) {
			fmt.Fprintf(&lines, "\nThe pod %s of %s runs to its end. Wait for that before you copy its data.", pod.Name, pod.Workload)
		}
	}
	return lines.String()
}

// awaitStart returns an application once the node has decided which of its revisions starts, or after a timeout.
func awaitStart(ctx context.Context, client *control.Client, name string) (control.Application, error) {
	const timeout, interval = 20 * time.Second, 200 * time.Millisecond
	deadline := time.Now().Add(timeout)
	for {
		apps, err := client.Applications(ctx)
		if err != nil {
			return control.Application{}, err
		}
		i := slices.IndexFunc(apps, func(app control.Application) bool { return app.Name == name })
		if i < 0 {
			return control.Application{}, errors.New("its files have been moved or removed")
		}
		if !isStartUndecided(apps[i]) || time.Now().After(deadline) {
			return apps[i], nil
		}

		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return control.Application{}, ctx.Err()
		}
	}
}

// isStartUndecided reports whether the outcome of a start is about to be known. A check has a message if it takes long.
func isStartUndecided(app control.Application) bool {
	if app.State == appstatus.Checking {
		return app.Message == ""
	}
	return app.Starting
}

// startedServers returns the workloads of a target that create a pod as soon as they are started. after is the
// application as awaitStart returns it.
func startedServers(t objectname.Target, after control.Application) []health.Object {
	if after.Starting || after.AwaitsData {
		return nil
	}
	t.Application = &after // The start may have applied an edit.
	return slices.DeleteFunc(slices.Clone(workloadsOf(t)), func(w health.Object) bool {
		return w.Kind != "Deployment" && w.Kind != "StatefulSet" && w.Kind != "DaemonSet"
	})
}

// awaitPlacement waits briefly until each workload has a pod on the node, and returns the problems of the pods that
// cannot be created or scheduled. It does not return at the first problem, because a pod is also unschedulable
// for the moment in which its claim is bound. A failed report is ignored: the start itself has succeeded.
func awaitPlacement(ctx context.Context, report func(context.Context) (*control.Report, error), workloads []health.Object) (unplaced []health.Problem) {
	const timeout, interval = 5 * time.Second, 300 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for len(workloads) > 0 && retry.Sleep(ctx, interval) {
		r, err := report(ctx)
		if err != nil {
			break
		}
		unplaced = slices.DeleteFunc(slices.Concat(r.Problems, r.Warnings, r.Silenced), func(p health.Problem) bool {
			preventsPod := p.Code == health.PodUnschedulable || p.Code == health.PodCreateFailed
			return !preventsPod || !slices.Contains(workloads, p.Object)
		})
		if len(unplaced) == 0 && !slices.ContainsFunc(workloads, func(w health.Object) bool { return awaitsFirstPod(r, w) }) {
			break
		}
	}
	return unplaced
}

// awaitsFirstPod reports whether a workload has no pod on the node, and is not scaled to zero.
func awaitsFirstPod(r *control.Report, workload health.Object) bool {
	hasPod := slices.ContainsFunc(r.Pods, func(p control.Pod) bool { return p.Workload == workload })
	isReady := slices.ContainsFunc(r.Workloads, func(w control.Workload) bool { return w.Object() == workload && w.State == control.WorkloadReady })
	return !hasPod && !isReady
}

// startResult is stopResult for a start. after is the application as awaitStart returns it. The warning says why
// an edit is held, and the error why nothing starts.
func startResult(t objectname.Target, after control.Application, hasUnplacedPod bool, in *instance.Instance) (result, warning string, err error) {
	app := t.Application.Name
	command := func(verb string) string { return in.WithRootDir(shellword.Command("holdfast", verb, app)).Quoted() }
	subject := app
	var stopped []string
	if !t.IsApplication() {
		subject = t.Object.String()
		_, stopped = otherWorkloads(t)
	}
	outcome := subject + " is started"
	if hasUnplacedPod {
		outcome = subject + " is not ready, because a pod cannot run"
	}

	switch {
	case after.AwaitsData && after.State == appstatus.Held:
		return "", "", fmt.Errorf("%s is not started, because it would not have its data: %s; it starts once that is corrected, and %s shows how", app, cli.Visible(after.Message), command("status"))
	case after.Starting, after.AwaitsData:
		result = fmt.Sprintf("%s is not started yet: %s; %s waits for it.", app, cmp.Or(cli.Visible(after.Message), "the node is checking its files and data"), command("wait"))
	case after.State == appstatus.Held:
		result = fmt.Sprintf("%s starts at revision %d, without its edit.", app, after.Revision)
		warning = fmt.Sprintf("the edit is still held: %s; %s shows the remedy", cli.Visible(after.Message), command("status"))
	case after.State == appstatus.Checking:
		result = fmt.Sprintf("%s starts at revision %d, while its edit is being checked; %s waits for the edit.", app, after.Revision, command("wait"))
	case len(stopped) > 0 && after.PausedByOwner:
		result = fmt.Sprintf("%s. %s stays paused until %s, which also starts %s.", outcome, app, command("resume"), strings.Join(stopped, ", "))
	case len(stopped) > 0:
		result = fmt.Sprintf("%s. %s stays paused until %s also starts %s.", outcome, app, command("start"), strings.Join(stopped, ", "))
	case after.State == appstatus.Paused:
		result = fmt.Sprintf("%s. %s stays paused until %s.", outcome, app, command("resume"))
	default:
		result = fmt.Sprintf("%s; %s waits for its pods.", outcome, command("wait"))
	}
	if t.Application.PausedByOwner && !after.PausedByOwner {
		result += fmt.Sprintf("\n%s is no longer paused, so its files apply again.", app)
	}
	return result, warning, nil
}

// otherWorkloads returns the workloads beside a target in its application, apart from Jobs.
func otherWorkloads(t objectname.Target) (running, stopped []string) {
	for _, w := range t.Application.Workloads {
		switch {
		case w == t.Object, w.Kind == "Job":
		case slices.Contains(appstatus.StoppedObjects(*t.Application), w):
			stopped = append(stopped, w.String())
		default:
			running = append(running, w.String())
		}
	}
	return running, stopped
}

func workloadsOf(target objectname.Target) []health.Object {
	if target.IsApplication() {
		return target.Application.Workloads
	}
	return []health.Object{target.Workload}
}
