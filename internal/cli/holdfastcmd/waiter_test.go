package holdfastcmd

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A scriptedNode is in each of its states for a minute, and stays in the last. It is down in a nil state.
type scriptedNode struct {
	began  time.Time
	states []*control.Report
	// scans and watches count the successful requests.
	scans, watches int
}

func (n *scriptedNode) Report(context.Context) (*control.Report, error) {
	if r := n.states[min(int(time.Since(n.began).Minutes()), len(n.states)-1)]; r != nil {
		return r, nil
	}
	return nil, control.ErrNotRunning
}

func (n *scriptedNode) Applications(ctx context.Context) ([]control.Application, error) {
	r, err := n.Report(ctx)
	if err != nil {
		return nil, err
	}
	n.scans++
	return r.Applications, nil
}

func (n *scriptedNode) WatchApplications(ctx context.Context, known string) (control.ApplicationList, error) {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		r, err := n.Report(ctx)
		if err != nil {
			return control.ApplicationList{}, err
		}
		if version := fmt.Sprint(r.Applications); version != known {
			n.watches++
			return control.ApplicationList{Version: version, Items: r.Applications}, nil
		}
	}
	return control.ApplicationList{}, ctx.Err()
}

func TestWaitDoesNotPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outdated := health.Problem{Code: health.ConfigOutdated, Object: health.ParseObject("Deployment a/web")}
		node := &scriptedNode{began: time.Now(), states: []*control.Report{
			{Applications: []control.Application{{State: "OnTrial", Pending: true}}},
			{Applications: []control.Application{{State: "Good", Workloads: []health.Object{outdated.Object}}}, Warnings: []health.Problem{outdated}},
		}}
		o, err := (&waiter{node: node, progress: t.Output()}).wait(t.Context(), 0)
		if err != nil || o.failed || len(o.outdated) != 1 {
			t.Errorf("got %+v, %v, want success with a warning", o, err)
		}
		if node.scans != 1 || node.watches != 2 {
			t.Errorf("got %d scans and %d watches, want one scan, and one watch for each state", node.scans, node.watches)
		}
	})
}

func (n *scriptedNode) FetchRepository(ctx context.Context, _ string) error {
	_, err := n.Report(ctx)
	return err
}

func TestWait(t *testing.T) {
	type reports = []*control.Report
	// at returns a node whose repository is at a commit, with the application shop in a state.
	at := func(commit, state string, edits ...func(*control.Report)) *control.Report {
		r := &control.Report{
			Ready:     true,
			Sources:   []control.Source{{Name: "git", Repository: &control.Repository{Applied: &control.Commit{Name: commit}}}},
			Workloads: []control.Workload{{Kind: "Deployment", Namespace: "a", Name: "web", State: control.WorkloadReady}},
			Applications: []control.Application{{
				Name: "shop", State: state, Pending: state == "OnTrial", Stopped: state == "Stopped", Files: []string{"git:shop.yaml"},
				Workloads: []health.Object{health.ParseObject("Deployment a/web")}, History: []control.Revision{{Commit: "old"}},
			}},
		}
		for _, edit := range edits {
			edit(r)
		}
		return r
	}
	noWorkload := func(r *control.Report) { r.Workloads = nil }
	invalidFile := func(r *control.Report) { r.Sources[0].Problems = []health.Problem{{File: "git:new.yaml"}} }
	broken := []health.Problem{{Severity: health.Error, Object: health.ParseObject("Deployment a/web")}}
	degraded := func(r *control.Report) { r.Problems = broken }
	silenced := func(r *control.Report) { r.Silenced = broken }
	incomplete := func(r *control.Report) {
		r.Warnings = []health.Problem{{Code: health.StatusIncomplete, Severity: health.Warning, Message: "no API"}}
	}
	backupGaps := func(r *control.Report) {
		app := &r.Applications[0]
		app.Claims, app.HostVolumes = []string{"a/db"}, []hostvolume.Volume{{Path: "/srv/films"}}
		claim := health.ParseObject("PersistentVolumeClaim a/db")
		r.AddProblems(
			health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Error, Object: health.Object{Kind: "Host"}, Field: "/srv/films"},
			health.Problem{Code: health.BackupIncomplete, Severity: health.Error, Object: claim},
			health.Problem{Code: health.BackupOverdue, Severity: health.Error, Object: claim},
		)
	}
	rejectsB := func(r *control.Report) { r.Sources[0].Repository.Rejected = &control.Commit{Name: "b"} }
	localFailure := func(r *control.Report) {
		r.Applications = append(r.Applications, control.Application{Name: "wiki", State: "Failed", Files: []string{"wiki.yaml"}})
	}

	for _, test := range []struct {
		name, apps, commit string
		states             reports
		want               int
	}{
		{"good", "", "", reports{at("a", "OnTrial"), at("a", "Good")}, 0},
		{"rolled back after a restart", "", "", reports{at("a", "OnTrial"), nil, at("a", "RolledBack")}, exitProblems},
		{"held", "shop", "", reports{at("a", "Held")}, exitProblems},
		{"no outcome", "", "", reports{at("a", "OnTrial")}, exitTimeout},
		{"unknown name", "shpo", "", reports{at("a", "Good")}, exitFailed},
		{"stopped", "", "", reports{at("a", "Stopped", noWorkload)}, 0},
		{"stopped and named", "shop", "", reports{at("a", "Stopped", noWorkload)}, exitProblems},
		{"starts", "app/shop", "", reports{at("a", "Good", noWorkload), at("a", "Good")}, 0},
		{"never starts", "shop", "", reports{at("a", "Good", noWorkload)}, exitTimeout},
		{"degraded", "", "", reports{at("a", "Good", degraded)}, exitProblems},
		{"degraded and named", "shop", "", reports{at("a", "Good", degraded)}, exitProblems},
		{"degraded until it starts", "shop", "", reports{at("a", "Good", degraded, noWorkload), at("a", "Good")}, 0},
		{"gaps in the backups", "", "", reports{at("a", "Good", backupGaps)}, 0},
		{"gaps in the backups, and named", "shop", "", reports{at("a", "Good", backupGaps)}, 0},
		{"degraded, with gaps in the backups", "shop", "", reports{at("a", "Good", degraded, backupGaps)}, exitProblems},
		{"a silenced error", "shop", "", reports{at("a", "Good", silenced)}, 0},
		{"an incomplete report", "", "", reports{at("a", "Good", incomplete), at("a", "Good", degraded)}, exitProblems},
		{"invalid file", "", "", reports{at("a", "Good", invalidFile)}, exitProblems},
		{"failures of others", "shop", "", reports{at("a", "Good", invalidFile, localFailure)}, 0},
		{"commit repairs", "", "b", reports{at("a", "Held"), at("b1", "OnTrial"), at("b1", "Good", localFailure)}, 0},
		{"commit is held", "", "b", reports{at("a", "Good"), at("b", "Held")}, exitProblems},
		{"commit is rejected", "", "b", reports{at("a", "Good", rejectsB)}, exitProblems},
		{"commit never arrives", "", "b", reports{at("a", "Good")}, exitTimeout},
		{"commit is replaced", "", "b", reports{at("b", "OnTrial"), at("c", "Good")}, exitFailed},
		{"commit was replaced", "", "old", reports{at("a", "Good")}, exitFailed},
		{"no repository", "", "b", reports{{Ready: true}}, exitFailed},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var progress strings.Builder
				w := &waiter{node: &scriptedNode{began: time.Now(), states: test.states}, names: strings.Fields(test.apps), commit: test.commit, progress: &progress}
				err := w.run(t.Context(), 5*time.Minute, t.Output(), "")
				if got := exitCode(err); got != test.want {
					t.Errorf("got exit code %d (%v), want %d", got, err, test.want)
				}

				wantLines := len(test.states) - 1
				if test.want == exitTimeout {
					wantLines++
				}
				if strings.Count(progress.String(), "\n") != wantLines {
					t.Errorf("got the progress %q, want %d lines", &progress, wantLines)
				}
			})
		})
	}
}

func TestWaitForWorkloadsWithoutAnApplication(t *testing.T) {
	at := func(namespace string, state control.WorkloadState) *control.Report {
		return &control.Report{Namespace: namespace, Workloads: []control.Workload{
			{Kind: "Deployment", Namespace: "a", Name: "api", State: state},
			{Kind: "CronJob", Namespace: "a", Name: "nightly", State: control.WorkloadFailed},
		}}
	}
	for _, test := range []struct {
		name, args string
		states     []*control.Report
		want       int
	}{
		{"a rollout replaces a failing pod", "api", []*control.Report{at("", control.WorkloadFailing), at("", control.WorkloadReady)}, 0},
		{"never ready", "api", []*control.Report{at("", control.WorkloadProgressing)}, exitTimeout},
		{"deleted", "api", []*control.Report{at("", control.WorkloadProgressing), {}}, exitTimeout},
		{"failed", "cronjob/nightly", []*control.Report{at("", control.WorkloadReady)}, exitProblems},
		{"all of a namespace", "", []*control.Report{at("a", control.WorkloadProgressing), at("a", control.WorkloadReady)}, 0},
		{"all of a namespace, never ready", "", []*control.Report{at("a", control.WorkloadProgressing)}, exitTimeout},
		{"the owner waits only for applications", "", []*control.Report{at("", control.WorkloadProgressing)}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &waiter{node: &scriptedNode{began: time.Now(), states: test.states}, names: strings.Fields(test.args), progress: t.Output()}
				if err := w.run(t.Context(), 5*time.Minute, t.Output(), ""); exitCode(err) != test.want {
					t.Errorf("got %v, want the exit code %d", err, test.want)
				}
			})
		})
	}
}

func TestWaitForAPodThatWaitsForData(t *testing.T) {
	web := health.ParseObject("Deployment a/web")
	// at returns a node whose pod waits for data with a severity, or runs if that is empty.
	at := func(state string, severity health.Severity) *control.Report {
		r := &control.Report{
			Applications: []control.Application{{Name: "shop", State: state, Workloads: []health.Object{web}}},
			Workloads:    []control.Workload{{Kind: web.Kind, Namespace: web.Namespace, Name: web.Name, State: control.WorkloadReady}},
		}
		if severity != "" {
			r.Workloads[0].State = control.WorkloadProgressing
			r.AddProblems(health.Problem{Code: health.DataInUse, Severity: severity, Object: web})
		}
		return r
	}

	for _, test := range []struct {
		name, apps string
		states     []*control.Report
		wantCause  bool
	}{
		{"a copy", "shop", []*control.Report{at("Failed", health.Error)}, true},
		{"a copy that is not on trial", "shop", []*control.Report{at("Good", health.Error)}, true},
		{"a second replica", "shop", []*control.Report{at("Good", health.Warning)}, true},
		{"a second replica, without a name", "", []*control.Report{at("Good", health.Warning)}, false},
		{"the original has just been removed", "shop", []*control.Report{at("Failed", health.Error), at("Good", "")}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// The second state begins within dataGrace.
				node := &scriptedNode{began: time.Now().Add(dataGrace/2 - time.Minute), states: test.states}
				o, err := (&waiter{node: node, names: strings.Fields(test.apps), progress: t.Output()}).wait(t.Context(), time.Minute)
				if err != nil || o.failed != test.wantCause || (len(o.problems) == 1) != test.wantCause {
					t.Errorf("got %+v, %v, want a failure with its cause: %t", o, err, test.wantCause)
				}
			})
		})
	}
}
