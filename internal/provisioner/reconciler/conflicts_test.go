package reconciler

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

func TestUnresolved(t *testing.T) {
	for _, err := range []error{diskprobe.ErrTimeout, syscall.EIO, syscall.EACCES} {
		if !unresolved(&diskprobe.Entry{Err: err}) {
			t.Errorf("%v does not delay a wipe", err)
		}
	}
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("loop", dir+"/loop"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"file", "missing/child", "file/child", "loop"} {
		if target := diskprobe.New().Locate(t.Context(), filepath.Join(dir, name), false); unresolved(&target) {
			t.Errorf("%s delays a wipe: %v", name, target.Err)
		}
	}
}
