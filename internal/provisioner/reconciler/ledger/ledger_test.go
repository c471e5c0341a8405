package ledger

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func open(t *testing.T, stateDir, dir string, want ...lifecycle.Record) *Ledger {
	t.Helper()
	l := New(stateDir)
	t.Cleanup(func() { testkit.Must(t, l.Close()) })
	testkit.Must(t, l.Acquire(dir))
	if diff := cmp.Diff(l.Select(func(*lifecycle.Record) bool { return true }), want); diff != "" {
		t.Fatalf("-got +want:\n%s", diff)
	}
	return l
}

func TestMoveToAStateDirectory(t *testing.T) {
	dir, stateDir := t.TempDir(), t.TempDir()
	l := open(t, "", dir)
	r, err := l.Save(lifecycle.Record{Phase: lifecycle.PhaseClean, Class: settings.Class{MountDir: dir}})
	testkit.Must(t, errors.Join(err, l.Close()))
	file := filepath.Join(dir, Subdir, r.ID+".json")
	stale, err := os.ReadFile(file)
	testkit.Must(t, err)

	l = open(t, stateDir, dir, r)
	r.Phase = lifecycle.PhaseUsed
	_, err = l.Save(r)
	testkit.Must(t, errors.Join(err, l.Close()))
	testkit.Must(t, open(t, "", dir).Close())

	// As after a crash before the old copy was removed, and one during a write.
	testkit.Must(t, os.WriteFile(file, stale, 0o600))
	testkit.Must(t, os.WriteFile(file+"-123", []byte("{"), 0o600))
	l = open(t, stateDir, dir, r)
	testkit.Must(t, l.Delete(r.ID))
	testkit.Must(t, l.Close())
	open(t, stateDir, dir)
}

func TestLock(t *testing.T) {
	dir, alias := t.TempDir(), filepath.Join(t.TempDir(), "alias")
	testkit.Must(t, os.Symlink(dir, alias))
	first := open(t, "", dir)
	testkit.Must(t, first.Acquire(alias))
	if err := New("").Acquire(alias); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want %v", err, ErrLocked)
	}
	testkit.Must(t, first.Close())
	open(t, "", alias)
}

func TestRefused(t *testing.T) {
	for want, tc := range map[string]struct {
		mode os.FileMode
		text string
	}{
		"counts as new": {0o700, `{"version":1`},
		"version 2":     {0o700, `{"version":2,"phase":"Used"}`},
		"unknown phase": {0o700, `{"version":1}`},
		"only user":     {0o777, `{"version":1,"phase":"Wiping"}`},
	} {
		dir := filepath.Join(t.TempDir(), Subdir)
		testkit.Must(t, os.Mkdir(dir, 0o700))
		testkit.Must(t, os.Chmod(dir, tc.mode))
		testkit.Must(t, os.WriteFile(dir+"/a.json", []byte(tc.text), 0o600))
		if err := New("").Acquire(filepath.Dir(dir)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", tc.text, err, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"version":1,"phase":"Used","pvUID":"a","identity":{"kind":"Block"},"class":{"cleanTimeout":"1h"}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := decode(data)
		if err != nil {
			return
		}
		data, err = json.Marshal(s)
		testkit.Must(t, err)
		switch again, err := decode(data); {
		case err != nil:
			t.Errorf("decode %+v again: %v", s, err)
		case again.Phase != s.Phase:
			t.Errorf("phase: got %v, want %v", again.Phase, s.Phase)
		case again.Identity != s.Identity:
			t.Errorf("identity: got %v, want %v", again.Identity, s.Identity)
		}
	})
}
