package etcdstore

import (
	"fmt"
	"testing"
	"time"
)

// TestElectAfterReplay repeatedly starts a store that has a long log to replay, with continuous
// election attempts. The election must wait for the replay.
func TestElectAfterReplay(t *testing.T) {
	dir, runDir := t.TempDir(), t.TempDir()
	for round := range 10 {
		s, err := startEtcd(t.Context(), Config{Dir: dir, RunDir: runDir, Log: testLog, elect: time.Microsecond})
		if err != nil {
			t.Fatalf("start %d: %v", round, err)
		}
		client := s.Client()
		for i := range 150 / (round + 1) { // too few entries for a raft snapshot
			if _, err := client.Put(t.Context(), fmt.Sprintf("/key/%d/%d", round, i), "value"); err != nil {
				t.Fatal(err)
			}
		}
		_ = client.Close() // always returns the client's canceled context
		s.stop()
	}
}
