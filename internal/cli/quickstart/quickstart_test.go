package quickstart

import (
	"runtime/debug"
	"testing"
)

func TestRestoreGCPercent(t *testing.T) {
	before := debug.SetGCPercent(100)
	defer debug.SetGCPercent(before)

	for present, want := range map[int]int{firstGCPercent: 100, 50: 50} {
		debug.SetGCPercent(present)
		restoreGCPercent(100)
		if got := debug.SetGCPercent(100); got != want {
			t.Errorf("after %d: got %d, want %d", present, got, want)
		}
	}
}
