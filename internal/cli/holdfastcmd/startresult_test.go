package holdfastcmd

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func TestStartSaysWhatRuns(t *testing.T) {
	type app = control.Application
	web, db := health.Object{Kind: "Deployment", Namespace: "default", Name: "web"}, health.Object{Kind: "Deployment", Namespace: "default", Name: "db"}
	for name, tc := range map[string]struct {
		after                          app
		wasPaused, onlyWeb             bool
		undecided                      bool
		want, wantWarning, wantFailure string
	}{
		"started":                   {after: app{State: appstatus.OnTrial, Pending: true}, want: "shop is started;"},
		"data is gone":              {after: app{State: appstatus.Held, AwaitsData: true, Message: "/srv is absent"}, wantFailure: "shop is not started, because its data is gone: /srv is absent"},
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
		result, warning, err := startResult(target, tc.after, "")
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

func TestStopMentionsAWaitingEdit(t *testing.T) {
	for state, want := range map[string]bool{appstatus.Held: true, appstatus.Checking: true, appstatus.Good: false} {
		got := stopResult(objectname.Target{Application: &control.Application{Name: "shop", State: state}}, "")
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
	got := stopResult(objectname.Target{Application: app}, "")
	if want := "Pod default/notes is a static pod, so it is NOT stopped"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}
