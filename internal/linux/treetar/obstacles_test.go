package treetar

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func wantContent(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	if diff := cmp.Diff(want, filesIn(t, dir)); diff != "" || hasStage(dir) {
		t.Errorf("stage left: %t\n%s", hasStage(dir), diff)
	}
}

// protect makes a file immutable until the test ends.
func protect(t *testing.T, path string) {
	t.Helper()
	const immutable = 0x10
	f, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { must(t, f.Close()) })
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|immutable))
	}
	if err != nil {
		testenv.Lack(t, "immutable-files", err)
	}
	t.Cleanup(func() { must(t, unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags))) })
}

func TestObstacleIsNamedByItsRealPath(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "a")
	must(t, os.WriteFile(file, nil, 0o600))
	protect(t, file)
	top, err := os.Open(dir)
	must(t, err)
	defer top.Close()

	s, err := NewStage(Tree{Dir: node{top, "."}.procPath()}, NewStageID())
	must(t, err)
	if err := s.Commit(noRescue); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("got %v, want an error that names %s", err, file)
	}
}

func TestObstacleLeavesBothTreesUnchanged(t *testing.T) {
	for name, commit := range map[string]func(t *testing.T, s *Stage, from string) error{
		"file in place of a parent": func(_ *testing.T, s *Stage, from string) error {
			s.foreign = append(s.foreign, "b/mount")
			return s.CommitFrom(from, noRescue)
		},
		"immutable old file": func(t *testing.T, s *Stage, from string) error {
			protect(t, filepath.Join(s.dir, "media/a"))
			return s.CommitFrom(from, noRescue)
		},
		"immutable new file": func(t *testing.T, s *Stage, from string) error {
			protect(t, filepath.Join(from, "b"))
			return s.CommitFrom(from, noRescue)
		},
		"unforeseen": func(t *testing.T, s *Stage, from string) error {
			must(t, s.adopt(from))
			defer func() { must(t, s.close()) }()
			protect(t, filepath.Join(s.dir, "media/a"))
			return s.swap(from, noRescue)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, from := t.TempDir(), t.TempDir()
			createFiles(t, dir, "a", "b/mount", "media/a", "media/b", "media/thumbs/a")
			createFiles(t, from, "b", "media/c")
			oldContent, newContent := filesIn(t, dir), filesIn(t, from)
			stage, err := NewStage(Tree{Dir: dir, Foreign: []string{"media/thumbs"}}, testID)
			must(t, err)
			if commit(t, stage, from) == nil {
				t.Error("the swap has succeeded")
			}
			wantContent(t, dir, oldContent)
			wantContent(t, from, newContent)
		})
	}
}

func TestRecoverLosesNothingInConflicts(t *testing.T) {
	shapes := []string{"a", "a/file", "a/file/below"}
	for _, other := range []string{stageOld, stageIncoming} {
		for _, foreign := range [][]string{nil, {"a/mount"}} {
			for _, present := range shapes {
				for _, staged := range shapes {
					top := t.TempDir()
					dir := filepath.Join(top, "tree")
					want := []string{present, other + "/" + staged, stageOld + "/z"}
					if other == stageOld {
						want = append(want, stageNew+"/z")
					}
					createFiles(t, dir, append(want, stageMarker)...)
					err := Recover(Tree{Dir: dir, Foreign: foreign}, testID, func(old string) error { return os.Rename(old, filepath.Join(top, "old")) })
					if got := filesIn(t, top); err != nil || hasStage(dir) || len(got) != len(want) {
						t.Errorf("%q around %q: got %v, %v", want, foreign, got, err)
					}
				}
			}
		}
	}
}

func TestObstacleToErasingLeavesNoStage(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "a/b")
	protect(t, filepath.Join(dir, "a/b"))
	stage, err := NewStage(Tree{Dir: dir}, testID)
	must(t, err)
	createFiles(t, stage.Dir(), "new")
	if err := stage.Commit(noRescue); hasStage(dir) || filesIn(t, dir)["new"] == "" {
		t.Errorf("the swap is unfinished: %v", err)
	}
}
