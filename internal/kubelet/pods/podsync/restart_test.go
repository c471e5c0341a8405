package podsync

import (
	"errors"
	"testing"
)

func TestRestart(t *testing.T) {
	w := newWorld(t, nil)
	w.mustSync()
	for want := range int32(3) { // from the second on, a crashed container would be in backoff
		sandbox := w.newest("main").SandboxID
		done := w.Restart(w.pod.UID)
		w.mustSync()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		w.mustSync() // must not restart again
		w.wantRunning("main")
		if c := w.newest("main"); c.SandboxID == sandbox || c.RestartCount != want+1 {
			t.Fatalf("got restart %d in sandbox %s, want %d in a new one", c.RestartCount, c.SandboxID, want+1)
		}
	}
}

func TestRestartOfAPodThatTerminates(t *testing.T) {
	w := newWorld(t, nil)
	done := w.Restart(w.pod.UID)
	w.forget(w.pod.UID)
	if err := <-done; !errors.Is(err, errTerminated) {
		t.Errorf("got %v, want %v", err, errTerminated)
	}
}
