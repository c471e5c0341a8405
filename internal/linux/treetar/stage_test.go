package treetar

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func noRescue(string) error { return nil }

// createFiles creates files whose content is their path.
func createFiles(t *testing.T, dir string, files ...string) {
	t.Helper()
	for _, file := range files {
		path := filepath.Join(dir, file)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(file), 0o600))
	}
}

// filesIn returns the content of the files below dir, by their path.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(filepath.Join(dir, path))
		files[path] = string(data)
		return err
	}))
	return files
}

func TestRecover(t *testing.T) {
	oldContent := map[string]string{"a": "a", "b": "b"}
	for name, test := range map[string]struct {
		files []string
		want  map[string]string
	}{
		"writing the new":       {[]string{"a", "b", newDir + "/a"}, oldContent},
		"moving the old":        {[]string{oldDir + "/a", "b", newDir + "/a", newDir + "/c"}, map[string]string{"a": newDir + "/a", "c": newDir + "/c"}},
		"moving the new":        {[]string{oldDir + "/a", oldDir + "/b", "a", incomingDir + "/c"}, map[string]string{"a": "a", "c": incomingDir + "/c"}},
		"deleting the old":      {[]string{oldDir + "/b", "a", "c"}, map[string]string{"a": "a", "c": "c"}},
		"after the old is gone": {[]string{foreignFile, "a", "c"}, map[string]string{"a": "a", "c": "c"}},
		"without a stage":       {[]string{"a", "b"}, oldContent},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			createFiles(t, dir, test.files...)
			must(t, Recover(Tree{Dir: dir}, noRescue))
			if diff := cmp.Diff(filesIn(t, dir), test.want); diff != "" || HasStage(dir) {
				t.Errorf("stage left: %t\n%s", HasStage(dir), diff)
			}
		})
	}
}

func TestRecoverLeavesRunningImport(t *testing.T) {
	tree := Tree{Dir: t.TempDir()}
	stage, err := NewStage(tree)
	must(t, err)
	if err := Recover(tree, noRescue); !errors.Is(err, ErrBusy) {
		t.Errorf("Recover: got %v, want %v", err, ErrBusy)
	}
	if _, err := NewStage(tree); !errors.Is(err, ErrBusy) {
		t.Errorf("NewStage: got %v, want %v", err, ErrBusy)
	}
	must(t, stage.Discard())
}

func TestForeignPathsStay(t *testing.T) {
	for name, finish := range map[string]func(*Stage, Rescue) error{
		"commit": (*Stage).Commit,
		"crash": func(s *Stage, rescue Rescue) error {
			must(t, s.begin(), s.close())
			return Recover(Tree{Dir: s.dir}, rescue) // only the stage knows the foreign paths
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, rescued := t.TempDir(), filepath.Join(t.TempDir(), "old")
			createFiles(t, dir, "old", "library/old", "library/movies/film", "backup.tar")
			stage, err := NewStage(Tree{Dir: dir, Foreign: []string{"library/movies", "backup.tar", "later/pool"}})
			must(t, err)
			createFiles(t, stage.Dir(), "new", "library/new", "library/movies/dropped", "later/new")
			if collides, err := stage.Collides("library/movies"); !collides || err != nil {
				t.Errorf("Collides: got %t, %v", collides, err)
			}
			must(t, stage.Check())
			must(t, finish(stage, func(old string) error { return os.Rename(old, rescued) }))

			want := map[string]string{
				"new": "new", "library/new": "library/new", "later/new": "later/new",
				"library/movies/film": "library/movies/film", "backup.tar": "backup.tar",
			}
			if diff := cmp.Diff(filesIn(t, dir), want); diff != "" {
				t.Error(diff)
			}
			if diff := cmp.Diff(filesIn(t, rescued), map[string]string{"old": "old", "library/old": "library/old"}); diff != "" {
				t.Errorf("the old content:\n%s", diff)
			}
		})
	}
}

func TestFileInTheWayOfForeignPath(t *testing.T) {
	stage, err := NewStage(Tree{Dir: t.TempDir(), Foreign: []string{"library/movies"}})
	must(t, err)
	createFiles(t, stage.Dir(), "library")
	if stage.Check() == nil {
		t.Error("a file may take the place of the directory that has a mount")
	}
	must(t, stage.Discard())
}

func TestIsEmpty(t *testing.T) {
	for content, want := range map[string]bool{
		".": true, lostAndFound: true, newDir + "/a": true, "way/foreign/a": true,
		"a": false, lostAndFound + "/a": false, oldDir + "/a": false, "way/a": false,
	} {
		dir := t.TempDir()
		must(t, os.MkdirAll(filepath.Join(dir, content), 0o700))
		if got, err := IsEmpty(Tree{Dir: dir, Foreign: []string{"way/foreign"}}); got != want || err != nil {
			t.Errorf("with %s: got %t, %v; want %t", content, got, err, want)
		}
	}
}

func TestCommitThatCannotBeginLeavesNoStage(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "a")
	stage, err := NewStage(Tree{Dir: dir})
	must(t, err)
	createFiles(t, dir, newDir+"/b", foreignFile+"/obstacle") // The record cannot be written, as on a full disk.

	if err := stage.Commit(noRescue); err == nil {
		t.Error("the commit has succeeded")
	}
	if diff := cmp.Diff(filesIn(t, dir), map[string]string{"a": "a"}); diff != "" || HasStage(dir) {
		t.Errorf("stage left: %t\n%s", HasStage(dir), diff)
	}
}
