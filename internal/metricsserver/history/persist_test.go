package history

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

var web = v1alpha1.Workload{Kind: "Deployment", Name: "web"}

// startPersistent runs a Recorder in dir until stop is called.
func startPersistent(t *testing.T, dir string) (r rig, stop func()) {
	t.Helper()
	r = newRig()
	r.Persist("n1", dir, filepath.Join(dir, "spool"), slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- r.Run(ctx) }()
	<-r.Loaded()
	return r, func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// serve runs two pods of a revision of the Deployment "web", each with that much CPU, and a claim.
func (r rig) serve(revision string, cpu int64, d time.Duration) {
	names := []string{"web-" + revision + "-a", "web-" + revision + "-b"}
	for _, name := range names {
		p := partial(name, name, "app")
		p.Metadata.Labels = map[string]string{"pod-template-hash": revision}
		p.Metadata.Owners = []inventory.PartialOwner{{Kind: "ReplicaSet", Name: "web-" + revision, Controller: true}}
		r.known.Put(p)
	}
	for range d / period {
		time.Sleep(period)
		var snapshot store.Snapshot
		for _, name := range names {
			activity := &store.Activity{Window: period, Means: store.ActivityRates{Written: 10 * float64(cpu), Periods: 1000, Throttled: float64(cpu)}}
			snapshot.Pods = append(snapshot.Pods, store.Pod{Namespace: "ns", Name: name, Containers: []store.Container{using("app", cpu, 1)}, Activity: activity})
		}
		r.Stored("n1", &snapshot, nil)
		r.measure(names[0], "data", cpu, 1)
	}
}

func summary(s *v1alpha1.Series) string {
	return fmt.Sprintf("mean %d, peak %d, for %v", s.Mean, s.Peak, s.Measured.Round(time.Minute))
}

func lasting(window time.Duration) Query {
	return Query{Now: time.Now(), Window: window, Buckets: true}
}

func TestHistoryOutlivesRestartsAndRollouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r, stop := startPersistent(t, dir)
		r.serve("1", 100, 2*time.Hour)
		r.serve("2", 400, 2*time.Minute)
		pod, _ := r.known.Get("ns", "web-2-a")
		recent := func() []*v1alpha1.History {
			q := lasting(time.Hour)
			return []*v1alpha1.History{r.Node("n1", q), r.Workload("ns", web, q), r.Volume("ns", "data", q), r.Pod(&pod, "", q)}
		}
		before := recent()
		stop()

		r, stop = startPersistent(t, dir)
		if diff := cmp.Diff(before, recent()); diff != "" || before[3] == nil {
			t.Errorf("the last hour after a restart (-before +after):\n%s", diff)
		}
		r.serve("2", 400, 58*time.Minute)
		if got := summary(r.Pod(&pod, "app", lasting(time.Hour)).CPU); got != "mean 400, peak 400, for 1h0m0s" {
			t.Errorf("the pod: %s", got)
		}
		stop()

		time.Sleep(3 * 24 * time.Hour)
		r, stop = startPersistent(t, dir)
		defer stop()
		week := r.Workload("ns", web, lasting(v1alpha1.MaxWindow))
		for _, test := range []struct {
			series *v1alpha1.Series
			want   string
		}{
			{week.DiskRead, "mean 0, peak 0, for 3h0m0s"},
			{week.DiskWritten, "mean 4000, peak 8000, for 3h0m0s"},
			{week.Throttled, "mean 2000, peak 4000, for 3h0m0s"},
		} {
			if got := summary(test.series); got != test.want {
				t.Errorf("the workload's activity: got %q, want %q", got, test.want)
			}
		}
		switch got := summary(week.CPU); {
		case got != "mean 400, peak 800, for 3h0m0s":
			t.Errorf("the week: CPU: got %q, want mean 400, peak 800, for 3h0m0s", got)
		case len(week.CPU.Means) != 169:
			t.Errorf("the week: steps: got %v, want 169", len(week.CPU.Means))
		case week.Step.Duration != time.Hour:
			t.Errorf("the week: the length of a step: got %v, want %v", week.Step.Duration, time.Hour)
		}
		if got := summary(r.Volume("ns", "data", lasting(v1alpha1.MaxWindow)).Used); got != "mean 200, peak 400, for 3h0m0s" {
			t.Errorf("the claim's week: %s", got)
		}
		if day := r.Node("n1", lasting(24*time.Hour)); day != nil {
			t.Errorf("a day on which the node was down: %+v", day)
		}
		if past, _ := r.Workloads(lasting(v1alpha1.MaxWindow)); len(past["ns"]) != 1 {
			t.Errorf("the workloads of the week: %v", past)
		}
	})
}

func TestCrashLosesMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r, stop := startPersistent(t, dir)
		r.serve("1", 100, 44*time.Minute)
		if got := summary(r.Workload("ns", web, lasting(24*time.Hour)).CPU); got != "mean 200, peak 200, for 44m0s" {
			t.Errorf("the day, with what is not archived yet: %s", got)
		}
		stop()
		if err := os.Remove(filepath.Join(dir, "usage-recent")); err != nil {
			t.Fatal(err)
		}
		r, stop = startPersistent(t, dir)
		defer stop()
		r.serve("1", 100, 10*time.Minute)
		for _, window := range []time.Duration{time.Hour, 24 * time.Hour} {
			if got := summary(r.Workload("ns", web, lasting(window)).CPU); got != "mean 200, peak 200, for 50m0s" {
				t.Errorf("the last %v: %s", window, got)
			}
		}
	})
}

func TestUnwritableDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "history")
		if err := os.WriteFile(dir, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		r, stop := startPersistent(t, dir)
		defer stop()
		if r.serve("1", 100, 40*time.Minute); r.Err() == nil {
			t.Error("no error is reported")
		}
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
		r.serve("1", 100, 50*time.Minute)
		if got := summary(r.Workload("ns", web, lasting(24*time.Hour)).CPU); r.Err() != nil || got != "mean 200, peak 200, for 1h30m0s" {
			t.Errorf("after the repair: %s, error %v", got, r.Err())
		}
	})
}

func TestRunsOfACronJobAreOneWorkload(t *testing.T) {
	now := time.Unix(29_800_000*60, 0)
	for name, want := range map[string]string{"nightly-29799990": "cronjob/nightly", "backup-20261226": "job/backup-20261226", "once": "job/once"} {
		if got := recurring(v1alpha1.Workload{Kind: "Job", Name: name}, now).String(); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// cutPowerAfterAnHour returns the directory of a recorder that has lost what only a clean stop saves.
func cutPowerAfterAnHour(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	r, stop := startPersistent(t, dir)
	r.serve("1", 100, 59*time.Minute)
	stop()
	for _, file := range []string{"usage-recent", "spool/usage-recent"} {
		if err := os.Remove(filepath.Join(dir, file)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestPowerCutLosesHalfAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := cutPowerAfterAnHour(t)
		r, stop := startPersistent(t, dir)
		defer stop()
		if got := summary(r.Workload("ns", web, lasting(24*time.Hour)).CPU); got != "mean 200, peak 200, for 30m0s" {
			t.Errorf("the day: %s", got)
		}
	})
}

func TestHistoryIsShownAfterALongPowerCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := cutPowerAfterAnHour(t)
		time.Sleep(3 * time.Hour)
		r, stop := startPersistent(t, dir)
		defer stop()
		r.serve("1", 100, 2*time.Minute)
		if got := summary(r.Workload("ns", web, lasting(24*time.Hour)).CPU); got != "mean 200, peak 200, for 32m0s" {
			t.Errorf("the day: %s", got)
		}
	})
}

func TestOwnerReferenceIsNoArbitraryKey(t *testing.T) {
	long := strings.Repeat("a", 1<<16)
	for name, tc := range map[string]struct {
		kind, name string
		want       int
	}{
		"a custom resource": {"Cluster", long[:253], 1},
		"the node":          {kindNode, "a", 0},
		"a claim":           {kindClaim, "a", 0},
		"a container":       {kindContainer, "a", 0},
		"a separator":       {"Deployment\x00shop", "a", 0},
		"a path":            {"Cluster", "a/b", 0},
		"a long kind":       {long, "a", 0},
		"a long name":       {"Cluster", long, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r, stop := startPersistent(t, t.TempDir())
			defer stop()
			p := partial("pod", "pod", "app")
			p.Metadata.Owners = []inventory.PartialOwner{{Kind: tc.kind, Name: tc.name, Controller: true}}
			r.known.Put(p)
			r.Stored("n1", &store.Snapshot{Pods: []store.Pod{{Namespace: "ns", Name: "pod", Containers: []store.Container{using("app", 1, 1)}}}}, nil)

			if got, _ := r.Workloads(hour()); len(got["ns"]) != tc.want {
				t.Errorf("got %d workloads, want %d", len(got["ns"]), tc.want)
			}
		})
	}
}
