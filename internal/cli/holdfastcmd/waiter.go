package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

const (
	// outcomeInterval is the time between two queries for what the node sends no event about: the readiness
	// of a good application, and its own return.
	outcomeInterval = time.Second
	// fetchInterval is the time between two requests to the git server.
	fetchInterval = 15 * time.Second
	// dataGrace is how long a pod must wait for data before that ends the command. The owner may just have removed
	// the other workload, and the node checks such a pod only every few seconds.
	dataGrace = 10 * time.Second
)

// A waiter watches a node until the outcome of a change is known. It outlasts a restart of the agent.
type waiter struct {
	node interface {
		downloadLister
		Applications(context.Context) ([]control.Application, error)
		WatchApplications(ctx context.Context, version string) (control.ApplicationList, error)
		Report(context.Context) (*control.Report, error)
		FetchRepository(ctx context.Context, confirm string) error
	}
	names    []string // empty for all applications
	commit   string   // empty, or a prefix of a hash
	progress io.Writer
	// fixedTimeout is set if the timeout runs during downloads too. Otherwise it begins again while bytes arrive.
	fixedTimeout bool

	// workloads are the named workloads that belong to no application. The first poll moves them here from names.
	workloads []health.Object
	// awaited are the applications that the last poll has selected.
	awaited  atomic.Pointer[[]control.Application]
	accepted bool // the node has accepted commit
	// known is the latest state of the applications. It is nil until the node has scanned its sources.
	known *control.ApplicationList
	// dataDeadline is the end of dataGrace, or zero until a pod has been seen to wait for data.
	dataDeadline time.Time
}

// An outcome is the result of a change, as far as it is known.
type outcome struct {
	// pending says what is still awaited. If it is empty, the other fields are final.
	pending string
	// changing is set if only a change of an application can end the wait.
	changing bool
	failed   bool
	// apps are as the node reports them, and shown have the states that "holdfast status" shows.
	apps, shown []control.Application
	// workloads are the awaited ones that belong to no application.
	workloads []control.Workload
	problems  []health.Problem
	// outdated are the warnings about pods that have not loaded a change of their configuration.
	outdated []health.Problem
}

// wait returns a final outcome. A timeout of 0 means no limit.
func (w *waiter) wait(ctx context.Context, timeout time.Duration) (outcome, error) {
	ctx, stop := w.limit(ctx, timeout)
	defer stop()

	quietUntil := time.Now().Add(firstLogInterval)
	pending, printed, lines := "the node has not responded", "", 0
	for ctx.Err() == nil {
		o, err := w.poll(ctx)
		if err != nil || o.pending == "" {
			return o, err
		}
		if ctx.Err() != nil {
			break // The poll was cut short, so the previous one says more.
		}

		pending = o.pending
		if time.Now().Before(quietUntil) && !w.awaitsCommit() {
			// A short wait prints no progress, and a long one prints it less and less often.
			quiet, cancel := context.WithDeadline(ctx, quietUntil)
			w.awaitChange(quiet, o)
			cancel()
			continue
		}
		if pending != printed {
			fmt.Fprintln(w.progress, "Waiting: "+cli.Visible(pending))
			printed = pending
			lines++
			quietUntil = time.Now().Add(retry.Backoff(lines, firstLogInterval, maxLogInterval))
		}
		w.awaitChange(ctx, o)
	}
	if !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return outcome{}, ctx.Err()
	}
	return outcome{}, &exitError{exitTimeout, fmt.Errorf("no outcome after %s: %s", timeout, cli.Visible(pending))}
}

// awaitChange returns when a pending outcome may have changed, and updates w.known.
func (w *waiter) awaitChange(ctx context.Context, o outcome) {
	version := ""
	switch {
	case o.changing:
		version = w.known.Version
	case w.awaitsCommit():
		retry.Sleep(ctx, fetchInterval)
	default:
		retry.Sleep(ctx, outcomeInterval)
	}
	if w.known == nil {
		return
	}

	list, err := w.node.WatchApplications(ctx, version)
	switch {
	case err == nil:
		w.known = &list
	case ctx.Err() == nil:
		// The agent is restarting, or is of a release without watches.
		w.known = nil
		retry.Sleep(ctx, outcomeInterval)
	}
}

func (w *waiter) isNamed() bool { return len(w.names) > 0 || len(w.workloads) > 0 }

func (w *waiter) awaitsCommit() bool { return w.commit != "" && !w.accepted }

// poll returns the present outcome. A request that fails leaves the outcome pending.
func (w *waiter) poll(ctx context.Context) (outcome, error) {
	if w.awaitsCommit() {
		if o, err := w.fetch(ctx); !w.accepted {
			return o, err
		}
	}

	if w.known == nil {
		apps, err := w.node.Applications(ctx)
		if err != nil {
			return outcome{pending: err.Error()}, nil
		}
		w.known = &control.ApplicationList{Items: apps}
	}
	apps, err := w.selected(ctx, w.known.Items)
	if err != nil {
		return outcome{}, err
	}
	w.awaited.Store(&apps)
	var pending []string
	for _, app := range apps {
		if app.Pending && !appstatus.Suspended(app) {
			pending = append(pending, strings.TrimSuffix(app.Name+" is "+app.State+": "+app.Message, ": "))
		}
	}
	if len(pending) > 0 {
		return outcome{pending: brief.List(pending, "; "), changing: true}, nil
	}

	// A report costs the node far more than the list, so it is only requested now.
	report, err := w.node.Report(ctx)
	if err != nil {
		w.known = nil
		return outcome{pending: err.Error()}, nil
	}
	if source, ok := findRepository(report); ok && w.commit != "" && !w.isAwaited(source.Repository.Applied) {
		return outcome{}, w.errReplaced(source.Repository.Applied)
	}
	return w.withDataGrace(w.evaluate(withoutBackupProblems(*report), apps)), nil
}

// withoutBackupProblems returns a report without the gaps and failures of backups. They say nothing about a change
// or its pods, and a deployment must not fail for them.
func withoutBackupProblems(report control.Report) *control.Report {
	isOfBackups := func(p health.Problem) bool {
		return slices.Contains([]health.Code{health.BackupIncomplete, health.BackupOverdue, health.HostPathNotBackedUp}, p.Code)
	}
	report.Problems = slices.DeleteFunc(slices.Clone(report.Problems), isOfBackups)
	report.Silenced = slices.DeleteFunc(slices.Clone(report.Silenced), isOfBackups)
	return &report
}

// withDataGrace leaves a failure pending for dataGrace after a pod was first seen to wait for data.
func (w *waiter) withDataGrace(o outcome) outcome {
	if w.dataDeadline.IsZero() && health.Has(o.problems, health.DataInUse) {
		w.dataDeadline = time.Now().Add(dataGrace)
	}
	if o.failed && time.Now().Before(w.dataDeadline) {
		return outcome{pending: "a pod waits for data that another pod uses"}
	}
	return o
}

// fetch makes the node poll its repository. It sets w.accepted, or returns why the commit is not accepted.
func (w *waiter) fetch(ctx context.Context) (outcome, error) {
	errFetch := w.node.FetchRepository(ctx, "")
	report, err := w.node.Report(ctx)
	if err != nil {
		return outcome{pending: err.Error()}, nil
	}
	if !report.Ready {
		return outcome{pending: "the node is not ready"}, nil
	}
	source, ok := findRepository(report)
	if !ok {
		return outcome{}, errNoRepository
	}

	switch r := source.Repository; {
	case w.isAwaited(r.Applied):
		w.accepted = true
		return outcome{}, nil
	case w.isAwaited(r.Rejected):
		return outcome{failed: true, problems: rejectionProblems(r.Rejected)}, nil
	case errFetch != nil:
		return outcome{pending: "cannot fetch the repository: " + errFetch.Error()}, nil
	case slices.ContainsFunc(report.Applications, w.hadCommit):
		return outcome{}, w.errReplaced(r.Applied)
	default:
		return outcome{pending: fmt.Sprintf("the ref %s is at %v, not at %s", r.Ref, cmp.Or(r.Rejected, r.Applied), w.commit)}, nil
	}
}

func (w *waiter) isAwaited(c *control.Commit) bool {
	return c != nil && strings.HasPrefix(c.Name, w.commit)
}

func (w *waiter) hadCommit(app control.Application) bool {
	return slices.ContainsFunc(app.History, func(r control.Revision) bool { return strings.HasPrefix(r.Commit, w.commit) })
}

func (w *waiter) errReplaced(by *control.Commit) error {
	return fmt.Errorf(`commit %s has been replaced by %v: wait for that commit, or see "holdfast history APP"`, w.commit, by)
}

func rejectionProblems(c *control.Commit) []health.Problem {
	rejection := health.Problem{Code: health.RevisionRejected, Severity: health.Error, Message: fmt.Sprintf("commit %s is rejected: %s", c, c.Reason)}
	return append([]health.Problem{rejection}, c.Problems...)
}

// selected returns the applications that are awaited.
func (w *waiter) selected(ctx context.Context, apps []control.Application) ([]control.Application, error) {
	switch {
	case w.isNamed():
		return w.named(ctx, apps)
	case w.commit != "":
		return appstatus.InSource(apps, control.SourceGit), nil
	default:
		return apps, nil
	}
}

// named returns the applications of w.names. It replaces each name with that of the application, because a pod
// may be gone at the next poll.
func (w *waiter) named(ctx context.Context, apps []control.Application) ([]control.Application, error) {
	var found []control.Application
	var names []string
	for _, name := range w.names {
		target, err := lookUp(ctx, apps, w.node.Report, name, defaultScope())
		if err != nil {
			return nil, err
		}
		if target.Application == nil && target.Workload.Kind != "Pod" {
			if !slices.Contains(w.workloads, target.Workload) {
				w.workloads = append(w.workloads, target.Workload)
			}
			continue
		}
		app, err := target.Owner()
		if err != nil {
			return nil, err
		}
		if name := "app/" + app.Name; !slices.Contains(names, name) {
			names = append(names, name)
			found = append(found, app)
		}
	}
	w.names = names
	return found, nil
}

// evaluate returns the outcome of applications whose changes have ended.
func (w *waiter) evaluate(report *control.Report, apps []control.Application) outcome {
	o := outcome{apps: apps, shown: appstatus.AsShown(report, apps)}
	if !w.isNamed() {
		o.problems = w.sourceProblems(report)
		o.failed = len(o.problems) > 0
	}

	unready := w.evaluateWorkloads(report, &o)
	for _, app := range apps {
		details := appstatus.Of(report, app)
		o.outdated = append(o.outdated, withCode(details.Warnings, health.ConfigOutdated)...)
		dataWaits := withCode(slices.Concat(details.Problems, details.Warnings, details.Silenced), health.DataInUse)
		switch {
		case appstatus.Suspended(app):
			o.failed = o.failed || w.isNamed()
		case appstatus.ChangeFailed(app):
			o.failed = true
			o.problems = health.Merge(details.Problems, o.problems)
		case w.isNamed() && len(dataWaits) > 0: // The pod will not become ready, whatever the severity.
			o.failed = true
			o.problems = health.Merge(details.Problems, dataWaits, o.problems)
		case w.isNamed() && len(details.Unready()) > 0:
			for _, workload := range details.Unready() {
				unready = append(unready, workload.String()+" is not ready")
			}
		case details.State() == appstatus.Degraded && len(details.Problems) > 0: // As in "holdfast status", a silenced error is no failure.
			o.failed = true
			o.problems = health.Merge(details.Problems, o.problems)
		}
	}

	switch incomplete := report.Incomplete(); {
	case o.failed:
	case incomplete != nil: // A failure may be missing from the report.
		o.pending = incomplete.Message
	default:
		o.pending = brief.List(unready, "; ")
	}
	return o
}

// evaluateWorkloads adds the awaited workloads that belong to no application to an outcome, and describes those that
// are not ready. Such a workload has no trial, and its error may be that of a pod that is being replaced, so only a
// failed Job is a failure.
func (w *waiter) evaluateWorkloads(report *control.Report, o *outcome) (unready []string) {
	awaited := slices.Clone(w.workloads)
	if report.Namespace != "" && !w.isNamed() && w.commit == "" { // A limited account deploys with kubectl or Helm.
		unowned, _, _ := appstatus.Unowned(report)
		for _, workload := range unowned {
			if workload.Kind != "CronJob" {
				awaited = append(awaited, workload.Object())
			}
		}
	}

	for _, object := range awaited {
		i := slices.IndexFunc(report.Workloads, func(workload control.Workload) bool { return workload.Object() == object })
		if i < 0 {
			unready = append(unready, object.String()+" does not exist")
			continue
		}
		workload := report.Workloads[i]
		o.workloads = append(o.workloads, workload)
		switch workload.State {
		case control.WorkloadReady, control.WorkloadComplete, control.WorkloadPaused:
		case control.WorkloadFailed:
			o.failed = true
			isOfOther := func(p health.Problem) bool { return p.Object != object }
			o.problems = health.Merge(o.problems, slices.DeleteFunc(slices.Clone(report.Problems), isOfOther))
		default:
			unready = append(unready, strings.TrimSuffix(object.String()+" is not ready: "+workload.Message, ": "))
		}
	}
	return unready
}

func withCode(problems []health.Problem, code health.Code) []health.Problem {
	return slices.DeleteFunc(slices.Clone(problems), func(p health.Problem) bool { return p.Code != code })
}

// sourceProblems returns the problems of the awaited sources. A new file that is invalid, or a rejected
// commit, may belong to no application.
func (w *waiter) sourceProblems(report *control.Report) []health.Problem {
	var problems []health.Problem
	for _, source := range report.Sources {
		if w.commit == "" || source.Repository != nil {
			problems = append(problems, source.Problems...)
		}
		if r := source.Repository; w.commit == "" && r != nil && r.Rejected != nil {
			problems = append(problems, rejectionProblems(r.Rejected)...)
		}
	}
	return problems
}
