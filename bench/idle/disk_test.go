//go:build full

package main

import (
	"os"
	"testing"
)

func TestSyncDisks(t *testing.T) {
	n := startTestNode(t, idleCase{})
	syncAndStat := func() (written, flushes int64) {
		t.Helper()
		if err := n.syncDisks(); err != nil {
			t.Fatal(err)
		}
		// A node without pods writes nothing to this device.
		written, flushes, err := n.deviceStat(podLogsDir)
		if err != nil {
			t.Fatal(err)
		}
		return written, flushes
	}

	writtenBefore, _ := syncAndStat()
	const size = 1 << 20
	if err := os.WriteFile(n.proc("root"+podLogsDir+"/cached"), make([]byte, size), 0o644); err != nil {
		t.Fatal(err)
	}
	written, flushes := syncAndStat()
	if got := written - writtenBefore; got < size {
		t.Errorf("the device counted %d bytes after a write of %d", got, size)
	}

	writtenAgain, flushesAgain := syncAndStat()
	if got := writtenAgain - written; got != 0 {
		t.Errorf("the first sync left %d bytes for the second", got)
	}
	if got := flushesAgain - flushes; got != 1 {
		t.Errorf("a sync without writes took %d flushes, but measure subtracts 1", got)
	}
}
