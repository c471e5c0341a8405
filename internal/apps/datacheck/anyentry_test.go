package datacheck

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAnyEntryReadsAllBatches(t *testing.T) {
	const files = 200
	dir := t.TempDir()
	for i := range files {
		if err := os.Symlink(".", filepath.Join(dir, strconv.Itoa(i))); err != nil {
			t.Fatal(err)
		}
	}
	visited := 0
	found, err := anyEntry(t.Context(), dir, nil, func(string, *unix.Stat_t) bool {
		visited++
		return false
	})
	if found || err != nil || visited != files+1 {
		t.Errorf("got %v, %v after %d entries, want no match in %d", found, err, visited, files+1)
	}
}
