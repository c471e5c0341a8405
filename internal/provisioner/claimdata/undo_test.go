package claimdata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func (n *testNode) undo() error { return n.undoAccepting(false) }

func (n *testNode) undoAccepting(changed bool) error {
	s := n.open(SessionConfig{})
	undo, err := s.LastRestore("", allUsed)
	if err != nil {
		return err
	}
	undo.AcceptChanged = changed
	plan, err := s.PlanUndo(n.t.Context(), undo, n.objects, false)
	if err != nil {
		return err
	}
	if err := plan.Apply(n.t.Context(), nil); err != nil {
		return err
	}
	return undo.Finish()
}

func TestUndo(t *testing.T) {
	for name, create := range map[string]func(*testNode) *Volume{
		"directory": func(n *testNode) *Volume { return n.directory("db", files{}) },
		"hostPath":  func(n *testNode) *Volume { return n.hostPath("db", "srv", files{}) },
		"second disk": func(n *testNode) *Volume {
			smallDisk(n.t, n.path("disk"), "8m")
			return n.hostPath("db", "disk/a/b", files{})
		},
		"mount point": func(n *testNode) *Volume {
			smallDisk(n.t, n.path("disk"), "8m")
			return HostDirectory(n.path("disk"))
		},
		"image file": func(n *testNode) *Volume {
			testenv.Need(n.t, "root", "loop", "mkfs.ext4")
			n.setClass(dirpool.Class{HostDir: string(n.pool()), Quota: dirpool.QuotaImage})
			v := n.directory("db", files{})
			testkit.Must(n.t, n.open(SessionConfig{}).Check(n.t.Context(), v))
			n.t.Cleanup(func() { testkit.Must(n.t, n.pool().DetachAll()) })
			return v
		},
	} {
		for _, excluded := range []files{{}, {"a/media/film": "the only copy"}} {
			t.Run(fmt.Sprintf("%s with %d excluded", name, len(excluded)), func(t *testing.T) {
				n := newTestNode(t)
				v := create(n)
				v.Omit([]string{"a/media"})
				version := func(name string) files { return files{name: name, "a/" + name: name} }
				want := func(name string) {
					t.Helper()
					all := version(name)
					maps.Copy(all, excluded)
					wantFiles(t, v.Path, all)
					if names, _, err := n.read(v, SessionConfig{}); err != nil || len(names) != 2 {
						t.Errorf("a backup has %q, %v; want neither the trash nor what is excluded", names, err)
					}
				}
				version("friday").write(t, v.Path)
				excluded.write(t, v.Path)

				for _, day := range []string{"tuesday", "monday"} {
					testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: version(day)}}, Overwrite, v))
					want(day)
				}
				for _, day := range []string{"tuesday", "friday"} {
					testkit.Must(t, n.undo())
					want(day)
				}
				if err := n.undo(); !errors.Is(err, ErrNothingToUndo) {
					t.Errorf("a third undo: got %v", err)
				}
			})
		}
	}
}

func TestUndoReturnsSymlinkAboveExcludedPath(t *testing.T) {
	for _, target := range []string{"disk", "missing"} {
		t.Run(target, func(t *testing.T) {
			n := newTestNode(t)
			v := n.hostPath("db", "srv", oldFiles())
			v.Omit([]string{"media/thumbs"})
			files{"thumbs/a": "a"}.write(t, n.path("disk"))
			link := filepath.Join(v.Path, "media")
			testkit.Must(t, os.Symlink(n.path(target), link))
			testkit.Must(t, n.restore(archiveOf(v), Overwrite, v))
			files{"media/thumbs/b": "b"}.write(t, v.Path)

			testkit.Must(t, n.undo())
			if got, err := os.Readlink(link); got != n.path(target) {
				t.Errorf("the link leads to %q: %v", got, err)
			}
			testkit.Must(t, os.Remove(link))
			wantFiles(t, v.Path, oldFiles())
			wantFiles(t, n.path("disk"), files{"thumbs/a": "a"})
		})
	}
}

func TestUndoRejectsChangedData(t *testing.T) {
	for name, change := range map[string]func(file string) error{
		"removed":   os.Remove,
		"renamed":   func(file string) error { return os.Rename(file, file+"2") },
		"rewritten": func(file string) error { return os.WriteFile(file, []byte("sunday"), 0o644) },
		"chmod":     func(file string) error { return os.Chmod(file, 0o600) },
		"chown":     func(file string) error { return os.Chown(filepath.Dir(file), 70, 70) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			smallDisk(t, n.path("disk"), "8m")
			v := HostDirectory(n.path("disk"))
			files{"a/note": "friday"}.write(t, v.Path)
			testkit.Must(t, os.Chtimes(n.path("disk/a/note"), time.Time{}, time.Unix(1, 0)))
			testkit.Must(t, n.restore(archiveOf(v), Overwrite, v))
			retained, err := filepath.Glob(filepath.Join(v.Path, treetar.TrashName, "*/a/note"))
			testkit.Must(t, err)
			testkit.Must(t, change(retained[0]))

			wantError(t, n.undo(), "has been changed since the restore")
			wantFiles(t, v.Path, newFiles())
			testkit.Must(t, n.undoAccepting(true))
			if !exists(n.path("disk/a")) {
				t.Error("the changed data has not come back on request")
			}
		})
	}
}

func TestTrashesIn(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("mnt/disk"), "8m")
	volumes := []*Volume{n.hostPath("a", "mnt/disk/a", oldFiles()), n.hostPath("b", "srv", oldFiles())}
	testkit.Must(t, n.restore(archiveOf(volumes...), Overwrite, volumes...))
	testkit.Must(t, os.Symlink(n.path("mnt"), n.path("link")))
	for dir, want := range map[string][]string{
		n.path("mnt/disk"):                      {treetar.TrashName},
		n.path("link") + "/":                    {"disk/" + treetar.TrashName},
		n.path("root"):                          {"volumes/.deleted"},
		n.path("mnt/disk/a"):                    nil,
		n.path("mnt/disk/" + treetar.TrashName): nil,
		"/":                                     nil,
	} {
		if got := New(n.cfg).TrashesIn(dir); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
}

func TestUndoOnDevice(t *testing.T) {
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeFilesystem)
	onDisk(t, v, func(dir string) { files{"old": "friday", "media/film": "x"}.write(t, dir) })
	testkit.Must(t, n.overwrite(Target{Volume: v, Excluded: []string{"media"}}, archiveOf(v)))
	onDisk(t, v, func(dir string) { wantFiles(t, dir, files{"new": "monday", "media/film": "x"}) })

	s := n.open(SessionConfig{Agent: &recordingAgent{}})
	undo, err := s.LastRestore("", allUsed)
	testkit.Must(t, err)
	plan, err := s.PlanUndo(t.Context(), undo, n.objects, false)
	testkit.Must(t, err)
	testkit.Must(t, plan.Apply(t.Context(), nil))
	onDisk(t, v, func(dir string) { wantFiles(t, dir, files{"old": "friday", "media/film": "x"}) })
}

func TestTrashOfSecondDiskExpires(t *testing.T) {
	for name, expire := range map[string]func(n *testNode, run func(time.Duration)){
		"after its period": func(_ *testNode, run func(time.Duration)) { run(31 * time.Minute) },
		"when the disk is full": func(n *testNode, run func(time.Duration)) {
			files{"film": strings.Repeat("x", 1000<<10)}.write(n.t, n.path("disk"))
			run(time.Minute)
		},
		"on request": func(n *testNode, _ func(time.Duration)) {
			list, err := New(n.cfg).ListReplaced()
			if err != nil || len(list) != 1 {
				n.t.Fatalf("got %+v, %v; want only the data on the second disk", list, err)
			}
			testkit.Must(n.t, New(n.cfg).EraseReplaced(list[0].Name))
		},
		"not with the node, but under the next one": func(n *testNode, run func(time.Duration)) {
			n.steps = New(n.cfg).Release(n.t.Context())
			n.wantStep("is kept in " + n.path("disk/"+treetar.TrashName))
			if kept, _ := filepath.Glob(n.path("disk/" + treetar.TrashName + "/*/old")); len(kept) != 1 {
				n.t.Error("the uninstallation has erased the data")
			}
			run(31 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.setClass(dirpool.Class{HostDir: string(n.pool()), TrashPeriod: &metav1.Duration{Duration: time.Hour}})
			smallDisk(t, n.path("disk"), "1m")
			volumes := []*Volume{n.directory("db", oldFiles()), n.hostPath("uploads", "disk/uploads", oldFiles())}
			testkit.Must(t, n.restore(archiveOf(volumes...), Overwrite, volumes...))
			run := func(d time.Duration) {
				synctest.Test(t, func(t *testing.T) {
					ctx, cancel := context.WithTimeout(t.Context(), d+time.Second)
					defer cancel()
					testkit.Must(t, New(n.cfg).ExpireTrash(ctx, slog.New(slog.DiscardHandler)))
				})
			}

			trash := n.path("disk/" + treetar.TrashName)
			if run(30 * time.Minute); !exists(trash) {
				t.Fatal("the data has expired early")
			}
			if expire(n, run); exists(trash) {
				t.Error("the data has not expired")
			}
			if n.undo() == nil {
				t.Error("a part of the restore was undone")
			}
			wantFiles(t, volumes[0].Path, newFiles())
		})
	}
}

func TestTrashMakesRoomForTheNextRestore(t *testing.T) {
	large := func(fill string) files { return files{"f": strings.Repeat(fill, 3<<20)} }
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "8m")
	v := n.hostPath("db", "disk/db", large("a"))
	for _, fill := range []string{"b", "c"} {
		testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: large(fill)}}, Overwrite, v))
	}
	n.wantStep("will be ERASED from the trash")

	testkit.Must(t, n.undo())
	if earlier, err := New(n.cfg).LastRestore("", allUsed); err != nil || !earlier.LacksData() {
		t.Errorf("the first restore appears to have its former data: %v", err)
	}
	wantError(t, n.undo(), "erased to free space")
	wantFiles(t, v.Path, large("b"))
}

// The note about an erasure names a way to retain the original data. An undo turns the restored copy into the data
// that is erased first, even before older data of another volume.
func TestTrashErasesRestoredCopiesFirst(t *testing.T) {
	large := func(fill string) files { return files{"f": strings.Repeat(fill, 3<<20)} }
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "8m")
	other, v := n.hostPath("other", "disk/other", oldFiles()), n.hostPath("db", "disk/db", large("a"))
	version := func(fill string) archive { return archive{claims: map[string]files{v.Claim: large(fill)}} }
	testkit.Must(t, n.restore(archiveOf(other), Overwrite, other))
	testkit.Must(t, n.restore(version("b"), Overwrite, v))

	plan, err := n.open(SessionConfig{}).Plan(t.Context(), version("c").targets(v), PlanOptions{Conflict: Overwrite})
	testkit.Must(t, err)
	if notes := strings.Join(plan.Erasures(), "\n"); !strings.Contains(notes, "undo that restore first") {
		t.Errorf("the erasures are %q", notes)
	}

	testkit.Must(t, n.undo())
	testkit.Must(t, n.restore(version("c"), Overwrite, v))
	testkit.Must(t, n.undo())
	testkit.Must(t, n.undo())
	wantFiles(t, v.Path, large("a"))
	wantFiles(t, other.Path, oldFiles())
}

func TestErasureOfAPoolsTrashIsAnnounced(t *testing.T) {
	large := files{"f": strings.Repeat("x", 2<<20)}
	host := fspath.Real(t.TempDir())
	smallDisk(t, host, "8m")
	n := newTestNodeIn(t, host)
	n.cfg.EvictionThreshold = func(int64) int64 { return 3 << 20 }
	v := n.directory("db", large)
	a := archive{claims: map[string]files{v.Claim: large}}
	erasures := func(target Target) string {
		plan, err := n.open(SessionConfig{}).Plan(t.Context(), []Target{target}, PlanOptions{Conflict: Overwrite})
		testkit.Must(t, err)
		return strings.Join(plan.Erasures(), "\n")
	}
	if notes := erasures(a.targets(v)[0]); notes != "" {
		t.Fatalf("with room for both versions, the erasures are %q", notes)
	}

	testkit.Must(t, n.restore(a, Overwrite, v))
	for name, target := range map[string]Target{"restore": a.targets(v)[0], "import": {Volume: v}} {
		if notes := erasures(target); !strings.Contains(notes, "ERASE volumes") {
			t.Errorf("the erasures of a second %s are %q", name, notes)
		}
	}
}

func TestRestoreWarnsOfTrashInsideVolume(t *testing.T) {
	for dir, want := range map[string]bool{"disk": true, "disk/db": false} {
		n := newTestNode(t)
		smallDisk(t, n.path("disk"), "8m")
		v := n.hostPath("db", dir, oldFiles())
		testkit.Must(t, n.restore(archiveOf(v), Overwrite, v))
		replaced, err := New(n.cfg).ListReplaced()
		testkit.Must(t, err)
		if got := strings.Contains(strings.Join(n.steps, "\n"), "disks wipe "+replaced[0].Name); got != want {
			t.Errorf("%s: got the messages %q, want a warning: %t", dir, n.steps, want)
		}
	}
}
