package poddir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOldTerminationLogsAreRemoved(t *testing.T) {
	dirs := New(t.TempDir(), t.TempDir())
	var path string
	for attempt := range int32(5) {
		var err error
		path, err = dirs.TerminationLog("u", "c", attempt)
		if err != nil {
			t.Fatal(err)
		}
	}
	if left, err := os.ReadDir(filepath.Dir(path)); err != nil || len(left) != 2 || left[0].Name() != "3" {
		t.Errorf("files %v, %v; want those of attempts 3 and 4", left, err)
	}
}

// A hosts file that the pod has enlarged is restored without being read into memory.
func TestHugeHostsFile(t *testing.T) {
	dirs := New(t.TempDir(), t.TempDir())
	if err := dirs.Create("u"); err != nil {
		t.Fatal(err)
	}
	path, err := dirs.WriteHosts("u", []byte("hosts"))
	if err == nil {
		err = os.Truncate(path, 1<<40) // sparse
	}
	if err == nil {
		_, err = dirs.WriteHosts("u", []byte("hosts"))
	}
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Size() != 5 {
		t.Errorf("hosts file %v, %v; want 5 bytes", info, err)
	}
}
