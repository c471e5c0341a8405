package holdfastcmd

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

var defaultNode = &instance.Instance{Root: instance.DefaultRoot}

func TestStartSaysWhatRuns(t *testing.T) {
	type app = control.Application
	web, db := health.Object{Kind: "Deployment", Namespace: "default", Name: "web"}, health.Object{Kind: "Deployment", Namespace: "default", Name: "db"}
	for name, tc := range map[string]struct {
		after                          app
		wasPaused, onlyWeb             bool
		undecided, unplaced            bool
		want, wantWarning, wantFailure string
	}{
		"started":                   {after: app{State: appstatus.OnTrial, Pending: true}, want: "shop is started;"},
		"a pod does not fit":        {after: app{State: appstatus.Good}, unplaced: true, want: "shop is not ready, because a pod cannot run;"},
		"data is gone":              {after: app{State: appstatus.Held, AwaitsData: true, Message: "/srv is absent"}, wantFailure: "shop is not started, because it would not have its data: /srv is absent"},
		"a workload's data is gone": {after: app{State: appstatus.Held, AwaitsData: true}, onlyWeb: true, wantFailure: "shop is not started"},
		"a held edit":               {after: app{State: appstatus.Held, Revision: 1, Message: "no image"}, want: "shop starts at revision 1, without its edit", wantWarning: "still held: no image"},
		"a search":                  {after: app{State: appstatus.Good, Starting: true}, undecided: true, want: "shop is not started yet"},
		"a check":                   {after: app{State: appstatus.Checking, AwaitsData: true}, undecided: true, want: "shop is not started yet"},
		"a pull first":              {after: app{State: appstatus.Checking, Starting: true, Message: "it pulls"}, want: "shop is not started yet: it pulls"},
		"a pull later":              {after: app{State: appstatus.Checking, Revision: 1, Message: "it pulls"}, want: "shop starts at revision 1, while"},

		"the pause ends":  {after: app{State: appstatus.Good}, wasPaused: true, want: "shop is no longer paused"},
		"the pause lasts": {after: app{State: appstatus.Paused, PausedByOwner: true}, wasPaused: true, onlyWeb: true, want: `paused until "holdfast resume shop", which also starts Deployment default/db`},
	} {
		target := objectname.Target{Application: &app{Name: "shop", Stopped: true, PausedByOwner: tc.wasPaused, Workloads: []health.Object{web, db}}}
		if tc.onlyWeb {
			target.Object, target.Workload = web, web
		}
		result, warning, err := startResult(target, tc.after, tc.unplaced, defaultNode)
		var failure string
		if err != nil {
			failure = err.Error()
		}

		matches := func(got, want string) bool { return (got == "") == (want == "") && strings.Contains(got, want) }
		if !matches(result, tc.want) || !matches(warning, tc.wantWarning) || !matches(failure, tc.wantFailure) {
			t.Errorf("%s: got %q, the warning %q and the error %q", name, result, warning, failure)
		}
		if got := isStartUndecided(tc.after); got != tc.undecided {
			t.Errorf("%s: got undecided = %t", name, got)
		}
	}
}

func TestStartFindsPodsThatDoNotFit(t *testing.T) {
	web, dump := health.ParseObject("Deployment default/web"), health.ParseObject("CronJob default/dump")
	tooLarge := []health.Problem{{Code: health.PodUnschedulable, Severity: health.Warning, Object: web}}
	overQuota := []health.Problem{{Code: health.PodCreateFailed, Object: web}}
	placed := &control.Report{Pods: []control.Pod{{Workload: web}}}
	scaledToZero := &control.Report{Workloads: []control.Workload{{Kind: web.Kind, Namespace: web.Namespace, Name: web.Name, State: control.WorkloadReady}}}
	others := []health.Problem{{Code: health.PodUnschedulable, Object: health.ParseObject("Deployment default/other")}, {Code: health.LogFlood, Object: web}}

	for name, tc := range map[string]struct {
		awaitsData bool
		// reports are returned in order, and the last is repeated. A nil report is an error.
		reports []*control.Report
		want    []health.Problem
	}{
		"too large":          {reports: []*control.Report{{}, {Warnings: tooLarge}}, want: tooLarge},
		"over its quota":     {reports: []*control.Report{{Problems: overQuota}}, want: overQuota},
		"one of two fits":    {reports: []*control.Report{{Pods: placed.Pods, Warnings: tooLarge}}, want: tooLarge},
		"its claim is bound": {reports: []*control.Report{{Warnings: tooLarge}, placed}},
		"other problems":     {reports: []*control.Report{{Pods: placed.Pods, Warnings: others}}},
		"no report":          {reports: []*control.Report{nil}},

		// The last report shows whether the wait has continued.
		"placed":           {reports: []*control.Report{placed, {Warnings: tooLarge}}},
		"scaled to zero":   {reports: []*control.Report{scaledToZero, {Warnings: tooLarge}}},
		"its data is gone": {awaitsData: true, reports: []*control.Report{{Warnings: tooLarge}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				calls := 0
				report := func(context.Context) (*control.Report, error) {
					calls++
					if r := tc.reports[min(calls, len(tc.reports))-1]; r != nil {
						return r, nil
					}
					return nil, errors.New("the node is busy")
				}
				target := objectname.Target{Application: &control.Application{Name: "shop"}}
				after := control.Application{Name: "shop", Workloads: []health.Object{web, dump}, AwaitsData: tc.awaitsData}

				got := awaitPlacement(t.Context(), report, startedServers(target, after))
				if diff := cmp.Diff(tc.want, got, cmpopts.EquateEmpty()); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestStopMentionsAWaitingEdit(t *testing.T) {
	for state, want := range map[string]bool{appstatus.Held: true, appstatus.Checking: true, appstatus.Good: false} {
		got := stopResult(objectname.Target{Application: &control.Application{Name: "shop", State: state}}, defaultNode)
		if strings.Contains(got, "An edit is waiting") != want {
			t.Errorf("%s: got %q", state, got)
		}
	}
}

func TestStopWarnsOfAFailingStart(t *testing.T) {
	db, web := health.ParseObject("Deployment default/db"), health.ParseObject("Deployment default/web")
	report := &control.Report{
		Applications: []control.Application{{Name: "blog", Workloads: []health.Object{db, web}}},
		Warnings:     []health.Problem{{Code: health.WouldNotRestart, Object: db, Message: "violates PodSecurity"}, {Code: health.LogFlood, Object: web}},
	}
	const warning = "Deployment default/db would not start again: violates PodSecurity"
	for arg, want := range map[string]bool{"blog": true, "db": true, "web": false} {
		target, err := objectname.OfReport(report).Resolve(arg, defaultScope())
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		cmd := newStop(&global{})
		cmd.SetErr(&out)
		warnOfFailingStart(cmd, report, target)
		if strings.Contains(out.String(), warning) != want {
			t.Errorf("%s: got %q, want a warning: %t", arg, &out, want)
		}
	}
}

func TestStopWarnsOfAPodThatWaitsForRoom(t *testing.T) {
	waiting := health.Problem{Code: health.PodUnschedulable, Object: health.ParseObject("Deployment default/extra"), Message: "0/1 nodes are available: 1 Insufficient cpu."}
	for state, want := range map[string]string{appstatus.Good: "may take the place", appstatus.Held: "this stop frees none"} {
		var out strings.Builder
		cmd := newStop(&global{})
		cmd.SetErr(&out)
		warnOfWaitingPods(cmd, &control.Report{Problems: []health.Problem{waiting}}, objectname.Target{Application: &control.Application{Name: "db", State: state}})
		if !strings.Contains(out.String(), "Deployment default/extra waits for room, and "+want) {
			t.Errorf("%s: got %q, want %q", state, &out, want)
		}
	}
}

func TestStopNamesRunningJobs(t *testing.T) {
	db, dump, other := health.ParseObject("Deployment default/db"), health.ParseObject("CronJob default/dump"), health.ParseObject("Job default/other")
	report := &control.Report{Pods: []control.Pod{
		{Name: "db-1", Workload: db, Phase: "Running"},
		{Name: "dump-1", Workload: dump, Phase: "Succeeded"},
		{Name: "dump-2", Workload: dump, Phase: "Running"},
		{Name: "other-1", Workload: other, Phase: "Running"},
	}}
	got := runningJobs(report, objectname.Target{Application: &control.Application{Name: "shop", Workloads: []health.Object{db, dump}}})
	if strings.Count(got, "\n") != 1 || !strings.Contains(got, "dump-2 of CronJob default/dump runs to its end") {
		t.Errorf("got %q, want one line about dump-2", got)
	}
}

func TestStopNamesStaticPods(t *testing.T) {
	app := &control.Application{Name: "storage", StaticPods: []health.Object{health.Pod("default", "notes")}}
	got := stopResult(objectname.Target{Application: app}, defaultNode)
	if want := "Pod default/notes is a static pod, so it is NOT stopped"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

// The name of a pod's owner is free text, which the pod's author chooses.
func TestOwnersNameStaysOneWord(t *testing.T) {
	owner := health.Object{Kind: "Deployment", Namespace: "team", Name: "a;touch /marker"}
	err := checkStoppable(objectname.Target{Object: health.Pod("team", "web"), Workload: owner}, "stop")
	const want = `"holdfast kubectl scale 'deployment/a;touch /marker' -n team --replicas=0"`
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want it to contain %s", err, want)
	}
}
