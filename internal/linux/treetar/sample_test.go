package treetar

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSample(t *testing.T) {
	dir, copies := t.TempDir(), t.TempDir()
	createFiles(t, dir, "M\xfcller/a", "b")
	createFiles(t, copies, "M\xfcller/a", "b")
	sample := settledScan(t, dir).Sample()
	must(t, os.WriteFile(filepath.Join(dir, "b"), []byte("c"), 0o600))
	must(t, sample.Compare(dir, copies))

	must(t, os.WriteFile(filepath.Join(copies, "M\xfcller/a"), make([]byte, 8), 0o600))
	if sample.Compare(dir, copies) == nil {
		t.Error("zeros pass for the content of a file")
	}
}
