package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

const (
	// outcomeInterval is the time between two queries of the node.
	outcomeInterval = time.Second
	// fetchInterval is the time between two requests to the git server.
	fetchInterval = 15 * time.Second
)

// A waiter polls a node until the outcome of a change is known. It outlasts a restart of the agent.
type waiter struct {
	node interface {
		Applications(context.Context) ([]control.Application, error)
		Report(context.Context) (*control.Report, error)
		FetchRepository(ctx context.Context, confirm string) error
	}
	names    []string // empty for all applications
	commit   string   // empty, or a prefix of a hash
	progress io.Writer

	accepted bool // the node has accepted commit
}

// An outcome is the result of a change, as far as it is known.
type outcome struct {
	// pending says what is still awaited. If it is empty, the other fields are final.
	pending  string
	failed   bool
	apps     []control.Application
	problems []health.Problem
}

// wait returns a final outcome. A timeout of 0 means no limit.
func (w *waiter) wait(ctx context.Context, timeout time.Duration) (outcome, error) {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}

	began := time.Now()
	pending, printed := "the node has not responded", ""
	for ctx.Err() == nil {
		o, err := w.poll(ctx)
		if err != nil || o.pending == "" {
			return o, err
		}
		if ctx.Err() != nil {
			break // The poll was cut short, so the previous one says more.
		}

		pending = o.pending
		interval := outcomeInterval
		if w.awaitsCommit() {
			interval = fetchInterval
		}
		if pending != printed && time.Since(began)+interval > firstLogInterval {
			fmt.Fprintln(w.progress, "Waiting: "+cli.Visible(pending))
			printed = pending
		}
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return outcome{}, ctx.Err()
	}
	return outcome{}, &exitError{exitTimeout, fmt.Errorf("no outcome after %s: %s", timeout, pending)}
}

func (w *waiter) awaitsCommit() bool { return w.commit != "" && !w.accepted }

// poll queries the node once. A request that fails leaves the outcome pending.
func (w *waiter) poll(ctx context.Context) (outcome, error) {
	if w.awaitsCommit() {
		if o, err := w.fetch(ctx); !w.accepted {
			return o, err
		}
	}

	apps, err := w.node.Applications(ctx)
	if err != nil {
		return outcome{pending: err.Error()}, nil
	}
	apps, err = w.selected(apps)
	if err != nil {
		return outcome{}, err
	}
	var pending []string
	for _, app := range apps {
		if app.Pending && !appstatus.Suspended(app) {
			pending = append(pending, strings.TrimSuffix(app.Name+" is "+app.State+": "+app.Message, ": "))
		}
	}
	if len(pending) > 0 {
		return outcome{pending: strings.Join(pending, "; ")}, nil
	}

	// A report costs the node far more than the list, so it is only requested now.
	report, err := w.node.Report(ctx)
	if err != nil {
		return outcome{pending: err.Error()}, nil
	}
	if source, ok := findRepository(report); ok && w.commit != "" && !w.isAwaited(source.Repository.Applied) {
		return outcome{}, w.errReplaced(source.Repository.Applied)
	}
	return w.evaluate(report, apps), nil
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
func (w *waiter) selected(apps []control.Application) ([]control.Application, error) {
	switch {
	case len(w.names) > 0:
		return findApplications(apps, w.names)
	case w.commit != "":
		return appstatus.InSource(apps, control.SourceGit), nil
	default:
		return apps, nil
	}
}

// evaluate returns the outcome of applications whose changes have ended.
func (w *waiter) evaluate(report *control.Report, apps []control.Application) outcome {
	o := outcome{apps: apps}
	if len(w.names) == 0 {
		o.problems = w.sourceProblems(report)
		o.failed = len(o.problems) > 0
	}

	var unready []string
	for _, app := range apps {
		details := appstatus.Of(report, app)
		switch {
		case appstatus.Suspended(app):
			o.failed = o.failed || len(w.names) > 0
		case appstatus.ChangeFailed(app):
			o.failed = true
			o.problems = health.Join(details.Problems, o.problems)
		case len(w.names) > 0:
			for _, workload := range details.Unready() {
				unready = append(unready, workload.String()+" is not ready")
			}
		}
	}
	if !o.failed {
		o.pending = strings.Join(unready, "; ")
	}
	return o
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
