package apps

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func TestPlaceOfARequestedRollback(t *testing.T) {
	const db, web, settings = "notes/db=Deployment/db@v1 ", "notes/web=Deployment/web@v1 ", "notes/settings=ConfigMap/settings@v1 "
	for name, tc := range map[string]struct{ before, after, want string }{
		"a changed workload":  {db + web, db + "notes/web=Deployment/web@v2", "notes/web.yaml:1: Deployment default/web"},
		"an added workload":   {db, db + web, "notes/web.yaml:1: Deployment default/web"},
		"a changed ConfigMap": {db + settings, db + "notes/settings=ConfigMap/settings@v2", "notes/settings.yaml:1: ConfigMap default/settings"},
		"a removed file":      {db + settings + web, db + settings, "Application notes"},
		"a removed document":  {"notes=Deployment/db@v1 notes=Deployment/web@v1", "notes=Deployment/db@v1", "notes.yaml: Application notes"},
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, tc.before)
			follow(c, inputOf(t, tc.after), "notes")
			a := c.apps["notes"]
			a.Revert(a.Fallback, a.desired.Digest())

			problems := a.rolloutProblems(c.facts(a))
			got := appstatus.Of(&control.Report{Problems: problems}, a.view(c.facts(a))).Problems
			want := tc.want + `: the edit was rolled back at your request`
			if len(got) != 1 || got[0].Summary() != want {
				t.Errorf("got %v, want %s", got, want)
			}
		})
	}
}

func TestTrialNamesItsRejection(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	a := c.apps["web"]
	a.progress.Rejection = &rollout.Failure{Message: "Helm has failed"}
	if got := a.view(c.facts(a)); !got.Pending || got.Message != "Helm has failed" {
		t.Errorf("got %+v, want a pending application with the message of its rejection", got)
	}
}

// The severity must not depend on whether the owner was quicker than the trial.
func TestRequestedRollbackIsAnErrorOnlyAfterAFailure(t *testing.T) {
	fail := func(a *application) {
		a.Trial.Failure = &rollout.Failure{Message: "it keeps exiting"}
		a.Fail()
	}
	for name, tc := range map[string]struct {
		conclude func(*application)
		want     health.Severity
	}{
		"on trial": {func(*application) {}, health.Warning},
		"good":     {(*application).Accept, health.Warning},
		"failed":   {fail, health.Error},
	} {
		c := running(t, "web=Deployment/web@v1")
		follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
		a := c.apps["web"]
		previous := a.Fallback
		tc.conclude(a)
		a.Revert(previous, a.desired.Digest())

		if got := a.rolledBackProblem(); got.Severity != tc.want {
			t.Errorf("%s: got %s %v, want %s", name, got.Severity, got, tc.want)
		}
	}
}

func TestDelayedRemovalNamesTheInvalidFile(t *testing.T) {
	for file, want := range map[string]string{
		"other.yaml": "application web keeps its objects while other.yaml is invalid, because that file may define them",
		"web.yaml":   "", // the file's own error is enough
	} {
		c := running(t, "web=Deployment/web@v1")
		a := c.apps["web"]
		docs := a.Active.Documents
		invalid := manifestdir.InvalidFile{File: file, Retains: []manifest.Key{docs[0].Key}}
		follow(c, newInput(manifestdir.Set{Documents: docs, Invalid: []manifestdir.InvalidFile{invalid}}, true))

		var messages []string
		for _, p := range a.rolloutProblems(c.facts(a)) {
			messages = append(messages, p.Message)
		}
		if got := strings.Join(messages, "\n"); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}

// A rollback is reported until a later revision has passed its trial. Meanwhile the last good version does not run.
func TestRemedyOfARollbackDuringTheNextTrial(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	wantHint := func(want string) {
		t.Helper()
		if got := a.rolloutProblems(c.facts(a)); len(got) != 1 || !strings.Contains(string(got[0].Hint), want) {
			t.Errorf("got %+v, want one problem with the remedy %q", got, want)
		}
	}

	follow(c, c.input, "web") // The same documents stand for an update of their images.
	a.Active.Images = []string{"i@sha256:2"}
	a.RollBack(a.Fallback, time.Time{})
	a.Finish(time.Time{})
	wantHint("the last good images run instead")

	follow(c, c.input, "web")
	wantHint("revision 3 has been applied since, and is on trial")

	c.cfg.Automatic = true
	a.Fail()
	wantHint("revision 3 has been applied since, and has failed too")

	a.back = &check{began: time.Now().Add(-quietTime)}
	wantHint("the rollback to revision 1 is still being checked")

	// The check requests an image, which is present. The failed revision downloads another.
	downloads := control.Downloads{{Image: "web:2"}}
	c.cfg.Cluster = &rollout.Cluster{Downloads: func() control.Downloads { return downloads }}
	a.back.running = make(chan attempt)
	c.views.Store(&[]control.Application{{Name: "web"}})
	defer c.images.await("web", pinning.Request{Container: v1.Container{Image: "web:1"}})()
	c.followDownloads(a)
	wantHint("the rollback to revision 1 is still being checked")

	downloads = append(downloads, control.Download{Image: "docker.io/library/web:1"})
	c.followDownloads(a)
	wantHint("the rollback to revision 1 waits for its images")
}

// After a requested rollback, the last good revision is not the newest good one.
func TestViewNamesTheTargetOfARollback(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	first := a.Active
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	a.Accept()
	a.Revert(first, a.desired.Digest())
	a.Finish(time.Time{})
	follow(c, inputOf(t, "web=Deployment/web@v3"), "web")

	if got := a.view(c.facts(a)).LastGood; got != 1 {
		t.Errorf("got revision %d, want 1", got)
	}
}

func TestRemedyOfAFailedUpdate(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	follow(c, c.input, "web") // The same documents stand for an update of their images.
	p := c.apps["web"].failedProblem("data may have changed")
	if !strings.HasPrefix(p.Message, "the update") || !strings.Contains(string(p.Hint), "holdfast update web") {
		t.Errorf("got %q with the remedy %q, want both to name the update", p.Message, p.Hint)
	}
}

func TestRollbackToWhatTheFilesSay(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	first := a.Active
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	a.Accept()

	a.Revert(first, first.Digest()) // The owner has undone the edit in the file, and that change is held.
	if got := a.rolloutProblems(c.facts(a)); len(got) > 0 {
		t.Errorf("got %v, want no problem", got)
	}
}

func TestForgottenPreflightAnnotation(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	a.allDocuments()[0].Meta().SetAnnotations(map[string]string{rollout.PreflightAnnotation: "false"})
	if got := a.rolloutProblems(c.facts(a)); len(got) > 0 {
		t.Errorf("during the trial: got %v, want no problem", got)
	}

	a.Accept()
	if got := a.rolloutProblems(c.facts(a)); !health.Has(got, health.ChecksSkipped) {
		t.Errorf("after the trial: got %v, want %s", got, health.ChecksSkipped)
	}
}

func TestRollbackThatChangesNothing(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	first := *a.Active
	follow(c, c.input, "web") // The same documents stand for a revision that has only enlarged a claim.
	a.Accept()
	if !a.IsEquivalent(&first) {
		t.Error("a return to the same documents and images counts as a change")
	}
	first.Images = []string{"v1@sha256:0"}
	if a.IsEquivalent(&first) {
		t.Error("a return to another image counts as no change")
	}
}

func TestRolledBackImagesStayDesired(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	a.Active.Images = []string{"of-a-chart:2@sha256:2"}
	a.Revert(a.Fallback, a.desired.Digest())

	if got, want := a.view(c.facts(a)).DesiredImages, []string{"i", "of-a-chart:2"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRevisionThatWillBeRolledBackIsNotFailed(t *testing.T) {
	for automatic, want := range map[bool]string{true: appstatus.RollingBack, false: appstatus.Failed} {
		c := running(t, "web=Deployment/web@v1")
		c.cfg.Automatic = automatic
		a := c.apps["web"]
		follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
		a.Trial.Failure = &rollout.Failure{Message: "it crashes"}
		a.Fail()

		got := a.view(c.facts(a))
		if got.State != want || got.History[1].Outcome != want || got.Pending != automatic || !strings.Contains(got.Message, "it crashes") {
			t.Errorf("automatic = %t: got %+v, want %s with the cause", automatic, got, want)
		}
	}
}

func TestIncompleteUntilTheFirstReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var incompleteDuringReport bool
		c := New(Config{})
		c.cfg.Report = func([]manifest.Problem, []health.Problem) { incompleteDuringReport = c.Incomplete() }
		c.AwaitFirstReport(t.Context()) // Without a source, no round will come.

		c.Update(manifestdir.Set{}, true)
		var hasReturned atomic.Bool
		go func() {
			c.AwaitFirstReport(t.Context())
			hasReturned.Store(true)
		}()
		synctest.Wait()
		if !c.Incomplete() || hasReturned.Load() {
			t.Error("the applications count as known before the first round")
		}

		c.report()
		synctest.Wait()
		if !incompleteDuringReport {
			t.Error("the applications count as known before their problems are")
		}
		if c.Incomplete() || !hasReturned.Load() {
			t.Error("the applications count as unknown after the first round")
		}
	})
}

func TestStoppedApplicationShowsItsHeldEdit(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	const remedy = "copy the data"
	problem := a.documents()[0].Problem(manifest.ReasonNotApplied, "", "the volume is empty", remedy)
	a.forward = &check{change: revision.Edited, source: "moved", result: result{problems: []manifest.Problem{problem}}}
	wantWarning := func(source, want string) {
		t.Helper()
		f := revision.Facts{Source: source}
		a.dropStaleChecks(f)
		if got := a.rolloutProblems(f); len(got) != 1 || got[0].IsError() || !strings.Contains(string(got[0].Hint), want) {
			t.Errorf("got %+v, want one warning with the remedy %q", got, want)
		}
	}

	a.run, a.Mode = stopped, revision.Stopped
	wantWarning("moved", remedy)
	wantWarning("moved elsewhere", "first finish your copy")
	if got := a.rolloutProblems(revision.Facts{Source: a.Active.Digest()}); len(got) > 0 {
		t.Errorf("after the edit is undone: got %+v, want no problem", got)
	}

	a.run, a.Mode = confirming, ""
	a.dropStaleChecks(revision.Facts{Source: "moved"})
	a.run, a.Mode = stopped, revision.Stopped
	wantWarning("moved", "first finish your copy")
}

func TestViewSaysWhetherAStartHasHappened(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	for _, a.run = range []runState{confirming, awaitingData, following} {
		if got := a.view(c.facts(a)); got.Starting != (a.run == confirming) || got.AwaitsData != (a.run == awaitingData) {
			t.Errorf("in the state %d: got %+v", a.run, got)
		}
	}
}

func TestFailedRestartOffersOnlyARollbackThatExists(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	for _, want := range []bool{false, true} {
		a.Apply(new(*a.Active), &rollout.Trial{Failure: &rollout.Failure{Message: "it keeps exiting"}}, time.Time{})
		a.Fail()
		if hint := a.rolloutProblems(c.facts(a))[0].Hint; strings.Contains(string(hint), "roll back") != want {
			t.Errorf("revision %d: got %q, want a rollback offered: %t", a.Active.Number, hint, want)
		}
		follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
		a.Accept()
	}
}

// A rollback keeps an edited claim, so the restored revision has the documents of the source.
func TestRollbackWithTheSameImagesBlamesNoUpdate(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	a := c.apps["web"]
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	restored := *a.Fallback
	restored.Documents = a.Active.Documents
	a.RollBack(&restored, time.Time{})
	if got := a.rolledBackProblem().Message; !strings.HasPrefix(got, "the edit was rolled back") {
		t.Errorf("got %q, want the edit named", got)
	}
}

// A problem's message may quote a limited user, for example in the response of an admission policy.
func TestObstacleIsNoCommand(t *testing.T) {
	source := &grouping.Application{Documents: []manifest.Document{{}}}
	a := &application{name: "notes", source: source, Record: &revision.Record{
		Active: &revision.Revision{Number: 2}, Fallback: &revision.Revision{Number: 1}, Trial: &rollout.Trial{},
	}}
	obstacle := unrestorable(manifest.Problem{Message: `denied; run "touch /marker"`})
	hint := string(a.failedProblem(obstacle).Hint)
	if !strings.Contains(hint, `denied; run 'touch /marker'`) || !strings.Contains(hint, `"holdfast rollback notes"`) {
		t.Errorf("got %s, want double quotes only around Holdfast's own commands", hint)
	}
}
