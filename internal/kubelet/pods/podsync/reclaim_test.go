package podsync

import (
	"os"
	"slices"
	"testing"
)

func TestRemoveRestarted(t *testing.T) {
	w := newWorld(t, nil)
	w.mustSync()
	var logs []string
	crash := func() {
		t.Helper()
		c := w.newest("main")
		logs = append(logs, c.LogPath)
		if err := os.WriteFile(c.LogPath, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := w.fake.Exit(c.ID, 1); err != nil {
			t.Fatal(err)
		}
		w.crashBackoff.forget(w.pod.UID)
	}
	reclaim := func(wantRun int32) {
		t.Helper()
		if err := w.RemoveRestarted(t.Context(), w.inspect()); err != nil {
			t.Fatal(err)
		}
		if got := w.inspect().Containers; len(got) != 1 || got[0].RestartCount != wantRun {
			t.Fatalf("got %+v, want only run %d", got, wantRun)
		}
	}
	wantOnlyLastLog := func() {
		t.Helper()
		got := slices.DeleteFunc(slices.Clone(logs), func(path string) bool {
			_, err := os.Stat(path)
			return err != nil
		})
		if want := logs[len(logs)-1:]; !slices.Equal(got, want) {
			t.Errorf("logs of exited runs: %q, want %q", got, want)
		}
	}

	for run := range int32(2) {
		crash()
		reclaim(run) // The restart count and the backoff depend on the newest run.
		w.mustSync()
		reclaim(run + 1)
		wantOnlyLastLog()
	}

	// After the pressure has ended, ordinary syncs remove the retained log.
	for range 2 {
		crash()
		w.mustSync()
	}
	wantOnlyLastLog()
}
