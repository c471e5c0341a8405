package treetar

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// testID identifies the stages of all tests.
const testID StageID = "TEST"

// The paths in a stage.
const (
	stageMarker   = StageName + "/id-TEST"
	stageNew      = StageName + "/" + newDir
	stageOld      = StageName + "/" + oldDir
	stageIncoming = StageName + "/" + incomingDir
	stageForeign  = StageName + "/" + foreignFile
)

func hasStage(dir string) bool {
	return isPresent(filepath.Join(dir, StageName)) || testID.Find(dir) != ""
}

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
		"writing the new":       {[]string{"a", "b", stageNew + "/a"}, oldContent},
		"moving the old":        {[]string{stageOld + "/a", "b", stageNew + "/a", stageNew + "/c"}, map[string]string{"a": stageNew + "/a", "c": stageNew + "/c"}},
		"moving the new":        {[]string{stageOld + "/a", stageOld + "/b", "a", stageIncoming + "/c"}, map[string]string{"a": "a", "c": stageIncoming + "/c"}},
		"deleting the old":      {[]string{stageOld + "/b", "a", "c"}, map[string]string{"a": "a", "c": "c"}},
		"after the old is gone": {[]string{stageForeign, "a", "c"}, map[string]string{"a": "a", "c": "c"}},
		"with only the marker":  {[]string{"a", "b"}, oldContent},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			createFiles(t, dir, test.files...)
			unmarked := filesIn(t, dir)
			must(t, Recover(Tree{Dir: dir}, testID, noRescue))
			if diff := cmp.Diff(filesIn(t, dir), unmarked); diff != "" {
				t.Errorf("without the marker:\n%s", diff)
			}

			createFiles(t, dir, stageMarker)
			must(t, Recover(Tree{Dir: dir}, testID, noRescue))
			if diff := cmp.Diff(filesIn(t, dir), test.want); diff != "" || hasStage(dir) {
				t.Errorf("stage left: %t\n%s", hasStage(dir), diff)
			}
		})
	}
}

func TestRecoverLeavesRunningImport(t *testing.T) {
	tree := Tree{Dir: t.TempDir()}
	stage, err := NewStage(tree, testID)
	must(t, err)
	if err := Recover(tree, testID, noRescue); !errors.Is(err, ErrBusy) {
		t.Errorf("Recover: got %v, want %v", err, ErrBusy)
	}
	must(t, stage.Discard())
}

func TestForeignPathsStay(t *testing.T) {
	for name, finish := range map[string]func(*Stage, Rescue) error{
		"commit": (*Stage).Commit,
		"crash": func(s *Stage, rescue Rescue) error {
			must(t, s.begin(), s.close())
			return Recover(Tree{Dir: s.dir}, testID, rescue) // only the stage knows the foreign paths
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, rescued := t.TempDir(), filepath.Join(t.TempDir(), "old")
			createFiles(t, dir, "old", "library/old", "library/movies/film", "backup.tar")
			stage, err := NewStage(Tree{Dir: dir, Foreign: []string{"library/movies", "backup.tar", "later/pool"}}, testID)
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
	stage, err := NewStage(Tree{Dir: t.TempDir(), Foreign: []string{"library/movies"}}, testID)
	must(t, err)
	createFiles(t, stage.Dir(), "library")
	if stage.Check() == nil {
		t.Error("a file may take the place of the directory that has a mount")
	}
	must(t, stage.Discard())
}

func TestIsEmpty(t *testing.T) {
	for content, want := range map[string]bool{
		".": true, lostAndFound: true, "internal/a": true, "way/foreign/a": true,
		"a": false, lostAndFound + "/a": false, stageNew + "/a": false, TrashName: false, "way/a": false,
	} {
		dir := t.TempDir()
		must(t, os.MkdirAll(filepath.Join(dir, content), 0o700))
		if got, err := IsEmpty(Tree{Dir: dir, Foreign: []string{"way/foreign"}, Internal: []string{"internal"}}); got != want || err != nil {
			t.Errorf("with %s: got %t, %v; want %t", content, got, err, want)
		}
	}
}

func TestCommitThatCannotBeginLeavesNoStage(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "a")
	stage, err := NewStage(Tree{Dir: dir}, testID)
	must(t, err)
	createFiles(t, dir, stageNew+"/b", stageForeign+"/obstacle") // The record cannot be written, as on a full disk.

	if err := stage.Commit(noRescue); err == nil {
		t.Error("the commit has succeeded")
	}
	if diff := cmp.Diff(filesIn(t, dir), map[string]string{"a": "a"}); diff != "" || hasStage(dir) {
		t.Errorf("stage left: %t\n%s", hasStage(dir), diff)
	}
}

func TestContentMayHaveTheNamesOfStageAndTrash(t *testing.T) {
	reserved := []string{stageOld + "/a", stageNew + "/b", TrashName + "/c"}
	for name, test := range map[string]struct{ old, new []string }{
		"old content": {reserved, []string{"new"}},
		"new content": {[]string{"old"}, reserved},
		"both":        {[]string{StageName, TrashName}, reserved},
	} {
		for _, fromElsewhere := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", fromElsewhere), func(t *testing.T) {
				dir, from, rescued := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "old")
				createFiles(t, dir, test.old...)
				createFiles(t, from, test.new...)
				oldContent, newContent := filesIn(t, dir), filesIn(t, from)
				rescue := func(old string) error { return os.Rename(old, rescued) }

				stage, err := NewStage(Tree{Dir: dir}, testID)
				must(t, err)
				if fromElsewhere {
					must(t, stage.CommitFrom(from, rescue))
				} else {
					must(t, extractExactly(t, archive(t, from), stage.Dir()))
					must(t, stage.Commit(rescue))
				}
				if diff := cmp.Diff(filesIn(t, dir), newContent) + cmp.Diff(filesIn(t, rescued), oldContent); diff != "" {
					t.Error(diff)
				}
			})
		}
	}
}

func TestNamesakeOfTrashIsRenamed(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, TrashName+"/retained")
	stage, err := NewStage(Tree{Dir: dir, Internal: []string{TrashName}}, testID)
	must(t, err)
	createFiles(t, stage.Dir(), TrashName+"/upload")
	must(t, stage.Commit(noRescue))

	renamed, err := filepath.Glob(dir + "/holdfast-conflict-*/upload")
	if got := filesIn(t, dir); err != nil || len(renamed) != 1 || got[TrashName+"/retained"] == "" {
		t.Errorf("got %v, %v; want both files", got, err)
	}
}
