package treetar

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestStampsEveryWrite checks that a filesystem is not trusted if it hides a write through mmap. Set TMPDIR
// to check another filesystem, such as ZFS.
func TestStampsEveryWrite(t *testing.T) {
	check := func(t *testing.T, parent string) {
		isTrusted, err := StampsEveryWrite(parent)
		must(t, err)
		dir := filepath.Join(parent, "tree")
		createFiles(t, dir, "file")
		f, err := os.OpenFile(dir+"/file", os.O_RDWR, 0)
		must(t, err)
		defer f.Close()
		page, err := unix.Mmap(int(f.Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		defer func() { must(t, unix.Munmap(page)) }()

		for _, write := range []string{"first", "second"} {
			must(t, f.Sync())
			before := settledScan(t, dir).Digest()
			page[0] = string(page)[0] + 1 // On tmpfs, the read already makes the page writable.
			isStamped := settledScan(t, dir).Digest() != before
			t.Logf("the %s write is stamped: %t", write, isStamped)
			if isTrusted && !isStamped {
				t.Errorf("the filesystem is trusted, and hides the %s write", write)
			}
		}
	}
	t.Run("TMPDIR", func(t *testing.T) { check(t, t.TempDir()) })
	t.Run("tmpfs", func(t *testing.T) {
		testenv.Need(t, "root")
		dir := t.TempDir()
		disktest.Tmpfs(t, dir)
		check(t, dir)
	})
}
