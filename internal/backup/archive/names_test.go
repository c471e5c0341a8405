package archive

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBackupsBeside(t *testing.T) {
	dir := t.TempDir()
	want := []string{"node.tar.zst", tempfile.Prefix + "1", "holdfast-0a1b2c-20270102T150405Z.tar.gz", "node-20270102T150405Z.tar.zst"}
	for _, name := range append([]string{"node-notes.txt", "photo-20270102T150405Z.jpg"}, want...) {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	var got []string
	for _, path := range BackupsBeside(filepath.Join(dir, want[0])) {
		got = append(got, strings.TrimPrefix(path, dir+"/"))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
