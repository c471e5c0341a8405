package tempfile

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestAbandonedTempFiles(t *testing.T) {
	dir := t.TempDir()
	killed, err := New(dir, Reserve{})
	testkit.Must(t, err)
	testkit.Must(t, killed.Close())
	slow, err := New(dir, Reserve{})
	testkit.Must(t, err)
	defer slow.Close()
	yesterday := time.Now().Add(-24 * time.Hour)
	testkit.Must(t, os.Chtimes(killed.Name(), yesterday, yesterday))
	testkit.Must(t, os.Chtimes(slow.Name(), yesterday, yesterday))
	tooLarge, err := New(dir, Reserve{Node: 1 << 62})
	testkit.Must(t, err)
	if _, err := io.WriteString(tooLarge.Writer(), "x"); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("a write into the reserve: got %v", err)
	}
	testkit.Must(t, tooLarge.Remove())
	if diff := cmp.Diff(backuptest.ReadTree(t, dir), map[string]string{filepath.Base(slow.Name()): ""}); diff != "" {
		t.Error(diff)
	}
}
