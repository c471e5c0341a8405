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
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, stateDir, dir string, want ...lifecycle.Record) *Ledger {
	t.Helper()
	l := New(stateDir)
	t.Cleanup(func() { must(t, l.Close()) })
	must(t, l.Acquire(dir))
	if diff := cmp.Diff(l.Select(func(*lifecycle.Record) bool { return true }), want); diff != "" {
		t.Fatalf("-got +want:\n%s", diff)
	}
	return l
}

func TestMoveToAStateDirectory(t *testing.T) {
	dir, stateDir := t.TempDir(), t.TempDir()
	l := open(t, "", dir)
	r, err := l.Save(lifecycle.Record{Phase: lifecycle.PhaseClean, Class: settings.Class{MountDir: dir}})
	must(t, errors.Join(err, l.Close()))
	file := filepath.Join(dir, Subdir, r.ID+".json")
	stale, err := os.ReadFile(file)
	must(t, err)

	l = open(t, stateDir, dir, r)
	r.Phase = lifecycle.PhaseUsed
	_, err = l.Save(r)
	must(t, errors.Join(err, l.Close()))
	must(t, open(t, "", dir).Close())

	// As after a crash before the old copy was removed, and one during a write.
	must(t, os.WriteFile(file, stale, 0o600))
	must(t, os.WriteFile(file+"-123", []byte("{"), 0o600))
	l = open(t, stateDir, dir, r)
	must(t, l.Delete(r.ID))
	must(t, l.Close())
	open(t, stateDir, dir)
}

func TestLock(t *testing.T) {
	dir, alias := t.TempDir(), filepath.Join(t.TempDir(), "alias")
	must(t, os.Symlink(dir, alias))
	first := open(t, "", dir)
	must(t, first.Acquire(alias))
	if err := New("").Acquire(alias); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want %v", err, ErrLocked)
	}
	must(t, first.Close())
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
		must(t, os.Mkdir(dir, 0o700))
		must(t, os.Chmod(dir, tc.mode))
		must(t, os.WriteFile(dir+"/a.json", []byte(tc.text), 0o600))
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
		must(t, err)
		if again, err := decode(data); err != nil || again.Phase != s.Phase || again.Identity != s.Identity {
			t.Errorf("%+v came back as %+v, %v", s, again, err)
		}
	})
}
