package teardown

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

func TestMountNotes(t *testing.T) {
	pool := t.TempDir()
	disktest.Tmpfs(t, pool)
	if notes := mountNotes(pool); len(notes) > 0 {
		t.Errorf("a pool that is itself a mount: %q", notes)
	}

	disktest.Bind(t, t.TempDir(), pool+"/claim/host")
	if notes := mountNotes(pool); len(notes) != 1 || !strings.HasPrefix(notes[0], pool+"/claim/host is a mount point") {
		t.Errorf("got %q, want one note for the mount in the claim", notes)
	}
}
