package treetar

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A FIFO stands for a device node, which only root can create.
func TestReplacedFileIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "file")
	top, err := openTop(dir)
	must(t, err)
	defer top.Close()
	listed, err := newEntry(node{top, "file"}, "file")
	must(t, err)
	file := filepath.Join(dir, "file")
	must(t, os.Remove(file), unix.Mkfifo(file, 0o600))

	_, errContent := listed.openContent()
	_, errOriginal := openOriginal(top, &record{path: "file"})
	for reader, err := range map[string]error{"openContent": errContent, "openOriginal": errOriginal, "awaitWrite": listed.awaitWrite()} {
		if !errors.Is(err, errChanged) {
			t.Errorf("%s: got %v, want %v", reader, err, errChanged)
		}
	}
}
