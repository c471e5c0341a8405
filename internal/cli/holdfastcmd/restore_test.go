package holdfastcmd

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestCommandForDeferredClaimNamesFile(t *testing.T) {
	for again, want := range map[string]string{
		"holdfast restore node.tar.zst": "holdfast restore node.tar.zst --claim shop/db --overwrite",
		"":                              "holdfast restore FILE --claim shop/db --overwrite",
	} {
		var out strings.Builder
		f := restoreFlags{overwrite: true}
		f.printRestored(&out, &instance.Instance{Root: instance.DefaultRoot}, again, restore.Restored{Deferred: []string{"shop/db"}})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want it to contain %q", out.String(), want)
		}
	}
}

func TestProgressOfFewBytesHasUnit(t *testing.T) {
	var out strings.Builder
	m := newMeter(&out)
	m.Begin("shop/db", 0)
	m.due = time.Time{}
	m.Add(3)
	if got, want := out.String(), "shop/db: 3 B\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExclusionInsideDirectory(t *testing.T) {
	inner := t.TempDir()
	outer := filepath.Dir(inner)
	for _, test := range []struct {
		name     string
		undo, ok bool
	}{
		{name: inner, ok: true},
		{name: inner + "typo"},
		{name: filepath.Dir(outer)},
		{name: inner, undo: true},
		{name: outer, undo: true, ok: true},
	} {
		f := restoreFlags{undo: test.undo}
		if err := f.checkExclusion(test.name, []string{outer}); (err == nil) != test.ok {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestRestoreMessages(t *testing.T) {
	read := time.Date(2027, 1, 5, 11, 55, 8, 0, time.Local)
	var file restoreFlags
	scheduled := restoreFlags{wouldErase: true, repository: repositoryFlags{selectedTime: read.Add(3 * time.Second)}}
	nested := &catalog.NestedError{Path: "/srv/blog", Outer: catalog.Part{Name: "/srv", Snapshot: "abc"}}
	hint := scheduled.repository.withNestedHint(nested, &instance.Instance{Root: instance.DefaultRoot})
	for _, test := range []struct{ got, want string }{
		{file.origin(read), "as of 2027-01-05 11:55:08"},
		{scheduled.origin(read), "as of the backup of 2027-01-05 11:55:11 (the files were copied 3s before that)"},
		{scheduled.dryRunEnd(), "cannot be undone"},
		{hint.Error(), "holdfast restic restore abc:/holdfast/host/srv/blog --target DIR"},
	} {
		if !strings.Contains(test.got, test.want) {
			t.Errorf("got %q, want it to contain %q", test.got, test.want)
		}
	}
}
