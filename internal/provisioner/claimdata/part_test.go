package claimdata

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// restorePart restores the paths only of a volume for an application. foreign is [Target.Foreign].
func (n *testNode) restorePart(application string, v *Volume, content files, foreign map[string]string, only ...string) (*Plan, error) {
	a := archive{claims: map[string]files{v.Claim: content}}
	targets := a.targets(v)
	targets[0].Only, targets[0].OnlyNeed, targets[0].Foreign = only, targets[0].Need, foreign
	plan, err := n.open(SessionConfig{}).Plan(n.t.Context(), targets, PlanOptions{Conflict: Overwrite, Application: application})
	if err != nil {
		return nil, err
	}
	n.steps = append(n.steps, plan.Changes[0].Notes...)
	return plan, plan.Apply(n.t.Context(), a)
}

func (n *testNode) undoApplication(application string, v *Volume, foreign map[string]string) error {
	s := n.open(SessionConfig{})
	undo, err := s.LastRestore(application, allUsed)
	if err != nil {
		return err
	}
	undo.Foreign = map[string]map[string]string{v.Claim: foreign}
	plan, err := s.PlanUndo(n.t.Context(), undo, n.objects, false)
	if err != nil {
		return err
	}
	testkit.Must(n.t, plan.Apply(n.t.Context(), nil))
	return undo.Finish()
}

func TestApplicationsShareAVolume(t *testing.T) {
	present := files{"apps/wiki/page": "present", "apps/wiki/new": "present", "db/rows": "present", "readme": "present"}
	saved := files{"apps/wiki/page": "saved", "db/rows": "saved", "readme": "saved", "gone": "saved"}
	for name, create := range map[string]func(*testNode) *Volume{
		"directory":      func(n *testNode) *Volume { return n.directory("config", present) },
		"hostPath":       func(n *testNode) *Volume { return n.hostPath("config", "srv", present) },
		"host directory": func(n *testNode) *Volume { present.write(n.t, n.path("srv")); return HostDirectory(n.path("srv")) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := create(n)
			ofDB, ofWiki := map[string]string{"db": "db"}, map[string]string{"apps/wiki": "wiki"}
			plan, err := n.restorePart("wiki", v, saved, ofDB, "apps/wiki")
			testkit.Must(t, err)
			wantFiles(t, v.Path, files{"apps/wiki/page": "saved", "db/rows": "present", "readme": "present"})
			n.wantStep("db (application db)")
			for subPath, want := range map[string]bool{"": true, "apps": true, "apps/wiki/x": true, "apps/wikis": false, "db": false} {
				if got := plan.Affects(v.Claim, subPath); got != want {
					t.Errorf("Affects(%q): got %t, want %t", subPath, got, want)
				}
			}

			_, err = n.restorePart("db", v, saved, ofWiki, "db")
			testkit.Must(t, err)
			testkit.Must(t, n.undoApplication("wiki", v, ofDB))
			wantFiles(t, v.Path, files{"apps/wiki/page": "present", "apps/wiki/new": "present", "db/rows": "saved", "readme": "present"})
			if err := n.undoApplication("wiki", v, ofDB); !errors.Is(err, ErrNothingToUndo) {
				t.Errorf("a second undo: got %v", err)
			}
			testkit.Must(t, n.undo())
			wantFiles(t, v.Path, present)

			t.Log("an application mounts the whole volume")
			plan, err = n.restorePart("portal", v, saved, ofDB)
			testkit.Must(t, err)
			wantFiles(t, v.Path, files{"apps/wiki/page": "saved", "db/rows": "present", "readme": "saved", "gone": "saved"})
			if plan.Affects(v.Claim, "db") {
				t.Error("the other application is affected")
			}

			t.Log("the undo of one application does not reverse a restore of all")
			testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: saved}}, Overwrite, v))
			wantError(t, n.undoApplication("wiki", v, ofDB), "--claim "+v.Claim)
			wantFiles(t, v.Path, saved)
		})
	}
}

func TestVolumeWithNothingElseIsRestoredWhole(t *testing.T) {
	saved := files{"wiki/page": "saved", "db/rows": "saved"}
	for name, present := range map[string]files{"lost": nil, "empty": {}, "only its own": {"wiki/page": "present"}} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.directory("config", present)
			_, err := n.restorePart("wiki", v, saved, map[string]string{"db": "db"}, "wiki")
			testkit.Must(t, err)
			wantFiles(t, v.Path, saved)
		})
	}
}

func TestDamagedVolumeOfSeveralApplications(t *testing.T) {
	n := newTestNode(t)
	v := n.directory("config", files{})
	testkit.Must(t, os.Remove(v.Path))
	_, err := n.restorePart("wiki", v, files{"wiki/page": "saved"}, map[string]string{"db": "db"}, "wiki")
	wantError(t, err, "give --claim shop/config in place of --application")
}

func TestPathThatTheBackupLacksIsLeft(t *testing.T) {
	n := newTestNode(t)
	present := files{"wiki/page": "present", "cache/index": "present", "db/rows": "present"}
	v := n.directory("config", present)
	_, err := n.restorePart("wiki", v, files{"db/rows": "saved"}, nil, "cache", "wiki")
	wantError(t, err, "the backup does not have cache, wiki")

	_, err = n.restorePart("wiki", v, files{"wiki/page": "saved"}, nil, "cache", "wiki")
	testkit.Must(t, err)
	n.wantStep("not in the backup, and left unchanged: cache")
	wantFiles(t, v.Path, files{"wiki/page": "saved", "cache/index": "present", "db/rows": "present"})
	testkit.Must(t, n.undo())
	wantFiles(t, v.Path, present)
}

func TestSymlinkInASubPathLeadsNowhere(t *testing.T) {
	for _, only := range []string{"link", "link/wiki"} {
		n := newTestNode(t)
		v := n.directory("config", files{"db/rows": "present"})
		files{"wiki/page": "the host's"}.write(t, n.path("outside"))
		testkit.Must(t, os.Symlink(n.path("outside"), v.Path+"/link"))
		_, err := n.restorePart("wiki", v, files{"link/wiki/page": "saved"}, nil, only)
		wantError(t, err, "symlink")
		wantFiles(t, n.path("outside"), files{"wiki/page": "the host's"})
	}
}

// 0.12.0 undoes each entry that has "restore", and would replace the whole volume by the part.
func TestLastReleaseCannotUndoAPart(t *testing.T) {
	n := newTestNode(t)
	_, err := n.restorePart("wiki", n.directory("config", files{"wiki/a": "1", "db/a": "1"}), files{"wiki/a": "2"}, nil, "wiki")
	testkit.Must(t, err)
	data, err := os.ReadFile(filepath.Join(n.cfg.Owner.StateDir, "undo/replaced.json"))
	testkit.Must(t, err)
	var log struct{ Entries []struct{ Restore int64 } }
	if err := json.Unmarshal(data, &log); err != nil || len(log.Entries) != 1 || log.Entries[0].Restore != 0 {
		t.Errorf("got %s, %v", data, err)
	}
}

func wantMode(t *testing.T, path string, want os.FileMode) {
	t.Helper()
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
		t.Errorf("%s: got %v, %v; want the mode %v", path, info.Mode(), err, want)
	}
}

func TestHostFiles(t *testing.T) {
	n := newTestNode(t)
	n.directory("unrelated", files{}) // Its pool has the trash.
	dir := n.path("etc")
	present := files{"a.json": "present", "b.json": "present", "passwd": "present", "sub/file": "present"}
	present.write(t, dir)
	testkit.Must(t, os.Chmod(dir, 0o751))
	a, b := HostFile(dir+"/a.json"), HostFile(dir+"/b.json")
	if names, _, err := n.read(a, SessionConfig{}); err != nil || !slices.Equal(names, []string{"a.json"}) {
		t.Errorf("a backup has %q, %v", names, err)
	}

	// The second file was a symlink to a file with another name.
	saved := archive{claims: map[string]files{a.Claim: {"a.json": "saved"}, b.Claim: {"target.json": "saved"}}}
	if err := n.restore(saved, Reject, a, b); !errors.Is(err, ErrHasData) {
		t.Errorf("without Overwrite: got %v", err)
	}
	testkit.Must(t, n.restore(saved, Overwrite, a, b))
	wantFiles(t, dir, files{"a.json": "saved", "b.json": "saved", "passwd": "present", "sub/file": "present"})
	wantMode(t, dir, 0o751)
	testkit.Must(t, n.undo())
	wantFiles(t, dir, present)

	t.Log("a file is restored along with its directory")
	inner := HostFile(dir + "/sub/file")
	saved.claims[dir] = files{"a.json": "of the directory", "passwd": "saved"}
	saved.claims[inner.Claim] = files{"file": "saved"}
	testkit.Must(t, n.restore(saved, Overwrite, HostDirectory(dir), a, inner))
	wantFiles(t, dir, files{"a.json": "saved", "passwd": "saved", "sub/file": "saved"})
	testkit.Must(t, n.undo())
	wantFiles(t, dir, present)

	t.Log("a pod has started while the file was missing")
	testkit.Must(t, errors.Join(os.Remove(a.Path), os.Mkdir(a.Path, 0o755)))
	testkit.Must(t, n.restore(saved, Reject, a))
	present["a.json"] = "saved"
	wantFiles(t, dir, present)
	wantError(t, n.restore(saved, Overwrite, HostFile(dir+"/sub")), "file "+dir+"/sub: ")
	n.wantStageRecords(0)
}

func TestInnerDirectories(t *testing.T) {
	saved := files{"note": "saved", "films/a": "saved", "films/new/b": "saved"}
	for name, test := range map[string]struct {
		present  files
		conflict Conflict
		// withoutOuter leaves the outer directory out of the targets.
		withoutOuter bool
		actions      []Action
		want         files
	}{
		"a new host":       {nil, Reject, false, []Action{Fill, Share, Share}, saved},
		"all are replaced": {files{"films/new/c": "present"}, Overwrite, false, []Action{Replace, Share, Share}, saved},
		"the outer one is left": {
			files{"note": "present"},
			Preserve, false,
			[]Action{Leave, Fill, Share},
			files{"note": "present", "films/a": "saved", "films/new/b": "saved"},
		},
		"the middle one is left": {
			files{"films/a": "present"},
			Preserve, false,
			[]Action{Fill, Leave, Fill},
			files{"note": "saved", "films/a": "present", "films/new/b": "saved"},
		},
		"the outer one is no target": {
			files{"note": "present", "films/a": "present"},
			Overwrite, true,
			[]Action{Replace, Share},
			files{"note": "present", "films/a": "saved", "films/new/b": "saved"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.directory("unrelated", files{})
			dir := n.path("data")
			if test.present != nil {
				test.present.write(t, dir)
			}
			outer, films, latest := HostDirectory(dir), HostDirectory(dir+"/films"), HostDirectory(dir+"/films/new")
			outer.Inner, films.Relative, latest.Relative = []*Volume{films, latest}, "films", "films/new"
			a := archive{claims: map[string]files{dir: saved, films.Claim: {"a": "saved", "new/b": "saved"}, latest.Claim: {"b": "saved"}}}
			targets := a.targets(outer, films, latest)
			if test.withoutOuter {
				targets = targets[1:]
			}

			plan, err := n.open(SessionConfig{}).Plan(t.Context(), targets, PlanOptions{Conflict: test.conflict})
			testkit.Must(t, err)
			for i, c := range plan.Changes {
				if c.Action != test.actions[i] {
					t.Errorf("%s: got the action %d, want %d", c.Volume.Claim, c.Action, test.actions[i])
				}
			}
			testkit.Must(t, plan.Apply(t.Context(), a))
			wantFiles(t, dir, test.want)
			if test.conflict == Overwrite {
				testkit.Must(t, n.undo())
				wantFiles(t, dir, test.present)
			}
		})
	}
}
