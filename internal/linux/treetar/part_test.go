package treetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// randomPath returns a path of up to three directories. The name a is a prefix of the name ab.
func randomPath(r *rand.Rand) (name string) {
	for range 1 + r.IntN(3) {
		name = path.Join(name, []string{"a", "ab", "c"}[r.IntN(3)])
	}
	return name
}

// randomFiles creates files whose content begins with version, and returns them.
func randomFiles(t *testing.T, r *rand.Rand, dir, version string) map[string]string {
	t.Helper()
	for range 12 {
		name := path.Join(path.Dir(randomPath(r)), []string{"f", "g"}[r.IntN(2)])
		must(t, os.MkdirAll(filepath.Join(dir, path.Dir(name)), 0o755), os.WriteFile(filepath.Join(dir, name), []byte(version+name), 0o644))
	}
	return filesIn(t, dir)
}

func randomPart(r *rand.Rand) (only []string) {
	for range 1 + r.IntN(3) {
		name := randomPath(r)
		if r.IntN(3) == 0 {
			name = path.Join(path.Dir(name), "f")
		}
		only = append(only, name)
	}
	return only
}

func isWithinAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return fspath.Within(name, dir) })
}

func filesThat(files map[string]string, match func(name string) bool) map[string]string {
	files = maps.Clone(files)
	maps.DeleteFunc(files, func(name, _ string) bool { return !match(name) })
	return files
}

func TestSwapOfAPart(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			dir, rescued := t.TempDir(), filepath.Join(t.TempDir(), "old")
			tree := Tree{Dir: dir, Only: randomPart(r), Foreign: []string{randomPath(r)}}
			isReplaced := func(name string) bool { return isWithinAny(name, tree.Only) && !isWithinAny(name, tree.Foreign) }
			before := randomFiles(t, r, dir, "old ")
			parents := slices.DeleteFunc([]string{".", "a", "ab", "c"}, func(name string) bool { return isReplaced(name) || !isDir(dir+"/"+name) })
			for _, parent := range parents {
				must(t, os.Chmod(dir+"/"+parent, 0o751))
			}

			copied := t.TempDir()
			_, err := Copy(t.Context(), tree, copied, noProgress)
			must(t, err)
			if diff := cmp.Diff(filesIn(t, copied), filesThat(before, isReplaced)); diff != "" {
				t.Errorf("a copy of %+v:\n%s", tree, diff)
			}

			stage, err := NewStage(tree, testID)
			must(t, err)
			want := filesThat(randomFiles(t, r, stage.Dir(), "new "), isReplaced)
			maps.Copy(want, filesThat(before, func(name string) bool { return !isReplaced(name) }))
			must(t, os.Chmod(stage.Dir(), 0o700))
			rescue := func(old string) error { return os.Rename(old, rescued) }
			if r.IntN(2) == 0 {
				must(t, stage.Commit(rescue))
			} else {
				must(t, stage.begin(), stage.close(), Recover(Tree{Dir: dir}, testID, rescue))
			}
			if diff := cmp.Diff(filesIn(t, dir), want) + cmp.Diff(filesIn(t, rescued), filesThat(before, isReplaced)); diff != "" {
				t.Fatalf("%+v:\n%s", tree, diff)
			}
			for _, parent := range parents {
				if info, err := os.Stat(dir + "/" + parent); err != nil || info.Mode().Perm() != 0o751 {
					t.Errorf("%+v: the mode of %s has changed: %v", tree, parent, err)
				}
			}

			stage, err = NewStage(tree, testID)
			must(t, err)
			must(t, stage.CommitFrom(rescued, noRescue))
			if diff := cmp.Diff(filesIn(t, dir), before); diff != "" {
				t.Errorf("the undo of %+v:\n%s", tree, diff)
			}
		})
	}
}

func TestStageOfAPartIsNeverCompletedAsAWhole(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "own/old", "other/data")
	stage, err := NewStage(Tree{Dir: dir, Only: []string{"own"}}, testID)
	must(t, err)
	must(t, stage.begin(), stage.close())
	if isPresent(filepath.Join(dir, stageMarker)) {
		t.Error("the stage has the marker by which 0.12.0 would complete it")
	}

	must(t, os.Truncate(filepath.Join(dir, StageName, testID.partMarker()), 0))
	if err := Recover(Tree{Dir: dir}, testID, noRescue); err == nil || !isPresent(dir+"/other/data") {
		t.Errorf("with a damaged record of the part: got %v", err)
	}
}

func TestLinkOnTheWayToAPart(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "other/own/data")
	must(t, os.Symlink("other", dir+"/way"))
	tree := Tree{Dir: dir, Only: []string{"way/own"}}
	if survey, err := Measure(t.Context(), tree); err != nil || survey.Files != 1 {
		t.Errorf("got %+v, %v; want only the top directory", survey, err)
	}

	stage, err := NewStage(tree, testID)
	must(t, err)
	createFiles(t, stage.Dir(), "way/own/new")
	if err := stage.Check(); err == nil {
		t.Error("the swap is not rejected")
	}
	t.Log("the link may also appear after the swap was committed")
	must(t, stage.begin(), stage.close(), Recover(Tree{Dir: dir}, testID, noRescue))
	if diff := cmp.Diff(filesIn(t, dir), map[string]string{"other/own/data": "other/own/data", "way/own/new": "way/own/new"}); diff != "" {
		t.Error(diff)
	}
}

func TestSharesFiles(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "downloads/film", "library/note")
	must(t, os.Link(dir+"/downloads/film", dir+"/library/film"))
	for name, want := range map[string]bool{".": false, "library": true} {
		if survey, err := Measure(t.Context(), Tree{Dir: dir + "/" + name}); err != nil || survey.SharesFiles != want {
			t.Errorf("%s: got %t, %v; want %t", name, survey.SharesFiles, err, want)
		}
	}
}

func TestFilter(t *testing.T) {
	rejected := 0
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 1))
		dir := t.TempDir()
		names := slices.Sorted(maps.Keys(randomFiles(t, r, dir, "")))
		for i := range 8 {
			link := filepath.Join(dir, randomPath(r), fmt.Sprint("link", i))
			must(t, os.MkdirAll(filepath.Dir(link), 0o755), os.Link(filepath.Join(dir, names[r.IntN(3)]), link))
		}
		filter := Filter{Only: randomPart(r)}
		if seed%2 == 0 && isDir(dir+"/a") {
			filter = Filter{Dir: "a", Only: filter.Only[1:]}
		}
		top := filepath.Join(dir, filter.Dir)
		want := filesThat(filesIn(t, top), func(name string) bool { return len(filter.Only) == 0 || isWithinAny(name, filter.Only) })
		data := archive(t, dir).Bytes()
		extract := func() (string, error) {
			to := t.TempDir()
			_, err := Extract(t.Context(), filter.Apply(tar.NewReader(bytes.NewReader(data))), to, noProgress)
			return to, err
		}

		if to, err := extract(); errors.Is(err, ErrLinkedOutside) {
			rejected++
		} else if diff := cmp.Diff(filesIn(t, to), want); err != nil || diff != "" {
			t.Errorf("seed %d, in one reading: %v\n%s", seed, err, diff)
		}

		for first := tar.NewReader(bytes.NewReader(data)); ; {
			h, err := first.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			must(t, err)
			filter.Learn(h, 1)
		}
		to, err := extract()
		must(t, err)
		if diff := cmp.Diff(filesIn(t, to), want); diff != "" {
			t.Errorf("seed %d: %+v:\n%s", seed, filter, diff)
		}
		// The content of each file is unique, so names with the same content are hard links.
		byContent := map[string]os.FileInfo{}
		for name, content := range want {
			info, err := os.Stat(filepath.Join(to, name))
			must(t, err)
			if other := byContent[content]; other != nil && !os.SameFile(info, other) {
				t.Errorf("seed %d: %s has become a copy", seed, name)
			}
			byContent[content] = info
		}
		for _, name := range filter.Only {
			if got, want := slices.Contains(filter.Found, name), isPresent(filepath.Join(top, name)); got != want {
				t.Errorf("seed %d: %s is found: got %t, want %t; all: %s", seed, name, got, want, strings.Join(filter.Found, " "))
			}
		}
	}
	if rejected == 0 {
		t.Error("no case has a hard link to a file that is not selected")
	}
}
