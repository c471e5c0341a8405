package rootswap

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/inplace"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

var (
	before = map[string]string{"etcd/db": "old", "manifests/a.yaml": "old", "manifests/b.yaml": "old", "logs/l": "kept"}
	staged = map[string]string{"etcd/db": "new", "manifests/a.yaml": "new", "sub/certs/c": "new"}
	paths  = []string{"etcd", "sub/certs"}
	after  = map[string]string{
		"etcd/db": "new", "manifests/a.yaml": "new", "sub/certs/c": "new", "logs/l": "kept",
		"replaced-20270102T150405Z/etcd/db": "old", "replaced-20270102T150405Z/manifests/a.yaml": "old",
		"replaced-20270102T150405Z/manifests/b.yaml": "old",
	}
)

func TestCommit(t *testing.T) {
	root := fspath.Real(t.TempDir())
	backuptest.WriteTree(t, root, before)
	s, err := NewStage(root)
	if err != nil {
		t.Fatal(err)
	}
	backuptest.WriteTree(t, s.Path(), staged)
	edits := []inplace.Edit{
		{Op: inplace.WriteFile, Name: "a.yaml", Path: archive.ExactName(root + "/manifests/a.yaml")},
		{Op: inplace.Remove, Name: "b.yaml", Path: archive.ExactName(root + "/manifests/b.yaml")},
	}
	aside, err := s.Commit(paths, edits, backuptest.Created)
	if err != nil {
		t.Fatal(err)
	}
	if want := filepath.Join(root, "replaced-20270102T150405Z"); aside != want {
		t.Errorf("aside: got %q, want %q", aside, want)
	}
	if diff := cmp.Diff(backuptest.ReadTree(t, root), after); diff != "" {
		t.Error(diff)
	}
}

// A restore that is killed at any point is applied completely or not at all. The plan is one of version 1.
func TestKilled(t *testing.T) {
	rename := func(t *testing.T, root, from, to string) {
		t.Helper()
		to = filepath.Join(root, to)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(root, from), to); err != nil {
			t.Fatal(err)
		}
	}
	const aside, stage = "replaced-20270102T150405Z/", ".restore/new/"
	steps := []func(*testing.T, string){
		func(t *testing.T, root string) {
			backuptest.WriteTree(t, root, map[string]string{".restore/plan.json": `{"version": 1, "paths": ["etcd", "manifests", "sub/certs"], "aside": "` + aside + `"}`})
		},
		func(t *testing.T, root string) { rename(t, root, "etcd", aside+"etcd") },
		func(t *testing.T, root string) { rename(t, root, stage+"etcd", "etcd") },
		func(t *testing.T, root string) { rename(t, root, "manifests", aside+"manifests") },
		func(t *testing.T, root string) { rename(t, root, stage+"manifests", "manifests") },
		func(t *testing.T, root string) { rename(t, root, stage+"sub/certs", "sub/certs") },
	}
	for killed := range len(steps) + 1 {
		root := t.TempDir()
		backuptest.WriteTree(t, root, before)
		s, err := NewStage(root)
		if err != nil {
			t.Fatal(err)
		}
		backuptest.WriteTree(t, s.Path(), staged)
		for _, step := range steps[:killed] {
			step(t, root)
		}
		if err := Finish(root); err != nil {
			t.Fatal(err)
		}
		want := after
		if killed == 0 { // no plan yet
			want = before
			if err := s.Discard(); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(backuptest.ReadTree(t, root), want); diff != "" {
			t.Errorf("killed after %d steps:\n%s", killed, diff)
		}
	}
}

// 0.12.0 moved the whole manifest directory aside, and then moved its volumes back.
func TestPlanOfVersion1MovesDataBack(t *testing.T) {
	root := t.TempDir()
	backuptest.WriteTree(t, root, map[string]string{
		".restore/plan.json":            `{"version": 1, "paths": ["manifests"], "aside": "replaced-1", "retain": ["manifests/db"]}`,
		".restore/new/manifests/a.yaml": "new", "replaced-1/manifests/a.yaml": "old", "replaced-1/manifests/db/table": "data",
	})
	if err := Finish(root); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"manifests/a.yaml": "new", "manifests/db/table": "data", "replaced-1/manifests/a.yaml": "old"}
	if diff := cmp.Diff(backuptest.ReadTree(t, root), want); diff != "" {
		t.Error(diff)
	}
}

// An edit fails after the commit, and succeeds at the next start.
func TestFailedEditIsRepeated(t *testing.T) {
	root, manifests := t.TempDir(), fspath.Real(t.TempDir())
	backuptest.WriteTree(t, manifests, map[string]string{"a.yaml": "old"})
	s, err := NewStage(root)
	if err != nil {
		t.Fatal(err)
	}
	backuptest.WriteTree(t, s.Path(), map[string]string{"manifests/a.yaml": "new"})
	edits := []inplace.Edit{
		{Op: inplace.WriteFile, Name: "a.yaml", Path: archive.ExactName(manifests + "/a.yaml")},
		{Op: inplace.WriteFile, Name: "b.yaml", Path: archive.ExactName(manifests + "/b.yaml")},
	}
	aside, err := s.Commit(nil, edits, backuptest.Created)
	if err == nil {
		t.Fatal("the commit succeeds without b.yaml")
	}

	backuptest.WriteTree(t, s.Path(), map[string]string{"manifests/b.yaml": "new"})
	if err := Finish(root); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]map[string]string{manifests: {"a.yaml": "new", "b.yaml": "new"}, aside: {"manifests/a.yaml": "old"}} {
		if diff := cmp.Diff(backuptest.ReadTree(t, dir), want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", dir, diff)
		}
	}
}

func TestAside(t *testing.T) {
	root := t.TempDir()
	backuptest.WriteTree(t, root, map[string]string{"etcd/db": "old", "pki/ca.key": "kept"})
	aside, err := Aside(root, "etcd", backuptest.Created)
	if err != nil {
		t.Fatal(err)
	}
	if want := filepath.Join(root, "replaced-20270102T150405Z", "etcd"); aside != want {
		t.Errorf("got %q, want %q", aside, want)
	}
	if diff := cmp.Diff(backuptest.ReadTree(t, root), map[string]string{"replaced-20270102T150405Z/etcd/db": "old", "pki/ca.key": "kept"}); diff != "" {
		t.Error(diff)
	}
}
