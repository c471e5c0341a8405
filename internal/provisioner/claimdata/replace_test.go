package claimdata

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func oldFiles() files { return files{"old": "friday"} }
func newFiles() files { return files{"new": "monday"} }

func archiveOf(volumes ...*Volume) archive {
	a := archive{claims: map[string]files{}}
	for _, v := range volumes {
		a.claims[v.Claim] = newFiles()
	}
	return a
}

func TestReplace(t *testing.T) {
	kinds := map[string]func(*testNode, files) *Volume{
		"directory":          func(n *testNode, f files) *Volume { return n.directory("db", f) },
		"restored directory": func(n *testNode, f files) *Volume { return fromBackup(n.directory("db", f)) },
		"hostPath":           func(n *testNode, f files) *Volume { return n.hostPath("db", "srv/db", f) },
		"restored hostPath":  func(n *testNode, f files) *Volume { return fromBackup(n.hostPath("db", "srv/db", f)) },
	}
	cases := map[string]struct {
		present  files
		conflict Conflict
		err      error
		want     files
		trashed  bool
	}{
		"lost":      {present: nil, want: newFiles()},
		"empty":     {present: files{}, want: newFiles()},
		"reject":    {present: oldFiles(), err: ErrHasData, want: oldFiles()},
		"keep":      {present: oldFiles(), conflict: Preserve, want: oldFiles()},
		"overwrite": {present: oldFiles(), conflict: Overwrite, want: newFiles(), trashed: true},
	}
	for kind, create := range kinds {
		for name, test := range cases {
			t.Run(kind+"/"+name, func(t *testing.T) {
				n := newTestNode(t)
				v := create(n, test.present)
				if err := n.restore(archiveOf(v), test.conflict, v); !errors.Is(err, test.err) {
					t.Fatalf("got %v, want %v", err, test.err)
				}
				wantFiles(t, v.Path, test.want)
				if v.Kind == Directory {
					if record, err := n.pool().Record(v.dirName()); err != nil || record.Claim != v.Claim {
						t.Errorf("the volume has the record %+v, %v; want that of claim %s", record, err, v.Claim)
					}
				}
				trash := n.trash()
				if (len(trash) > 0) != test.trashed {
					t.Fatalf("the trash has %q", trash)
				}
				if test.trashed {
					wantFiles(t, trash[0], oldFiles())
					n.wantStep("is in the trash")
				}
				if left, _ := filepath.Glob(filepath.Join(string(n.pool()), scratchPrefix+"*")); len(left) > 0 {
					t.Errorf("left behind: %q", left)
				}
			})
		}
	}
}

func TestOneClaimStopsAll(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(n *testNode, second *Volume, a *archive)
		says  string
	}{
		"the end of the backup is damaged": {
			func(_ *testNode, _ *Volume, a *archive) { a.damage = errors.New("bad checksum") },
			"bad checksum",
		},
		"its data cannot be written": {
			func(_ *testNode, second *Volume, a *archive) { a.claims[second.Claim] = files{"../outside": ""} },
			"the volume is unchanged",
		},
		"its volume was given to another claim": {
			func(n *testNode, second *Volume, _ *archive) {
				testkit.Must(n.t, updateRecord(n.pool(), second.dirName(), func(r *dirpool.Record) { r.Claim = "blog/db" }))
			},
			"claim shop/second: its volume has since been given to claim blog/db",
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			volumes := []*Volume{
				fromBackup(n.directory("first", oldFiles())),
				fromBackup(n.hostPath("between", "srv", oldFiles())),
				fromBackup(n.directory("second", oldFiles())),
			}
			a := archiveOf(volumes...)
			test.spoil(n, volumes[2], &a)
			wantError(t, n.restore(a, Overwrite, volumes...), test.says)
			for _, v := range volumes {
				wantFiles(t, v.Path, oldFiles())
			}
		})
	}
}

func TestEmptyStreamReplacesNothing(t *testing.T) {
	n := newTestNode(t)
	for _, v := range []*Volume{n.directory("db", oldFiles()), n.hostPath("media", "srv", oldFiles())} {
		plan, err := n.open(SessionConfig{}).Plan(t.Context(), []Target{{Volume: v}}, PlanOptions{Conflict: Overwrite})
		testkit.Must(t, err)
		wantError(t, plan.Apply(t.Context(), archive{}), "the archive has no files")
		onlyDirectories := archive{claims: map[string]files{v.Claim: {"a/b/": ""}}}
		wantError(t, plan.Apply(t.Context(), onlyDirectories), "the archive has no files")
		wantFiles(t, v.Path, oldFiles())
	}
}

func TestFailedImportIsRecorded(t *testing.T) {
	n := newTestNode(t)
	v := n.directory("db", files{})
	for _, damage := range []error{errors.New("truncated"), nil} {
		a := archiveOf(v)
		a.damage = damage
		if err := n.restore(a, Reject, v); !errors.Is(err, damage) {
			t.Fatalf("got %v, want %v", err, damage)
		}
		if record, err := n.pool().Record(v.dirName()); err != nil || record.Unfilled != (damage != nil) {
			t.Errorf("after the error %v: got %+v, %v", damage, record, err)
		}
	}
}

func TestSharedDirectories(t *testing.T) {
	outer := files{"new": "monday", "db/rows": "in the outer backup"}
	for name, test := range map[string]struct {
		inner    files // present; nil on a blank host
		restored []string
		want     files
	}{
		"the inner claim is not restored": {
			inner: files{"rows": "friday"}, restored: []string{"outer"},
			want: files{"new": "monday", "db/rows": "friday"},
		},
		"the inner claim has no data": {
			restored: []string{"outer"},
			want:     outer,
		},
		"the outer claim comes first": {
			inner: files{"rows": "friday"}, restored: []string{"outer", "inner"},
			want: files{"new": "monday", "db/rows": "monday"},
		},
		"the inner claim comes first": {
			inner: files{"rows": "friday"}, restored: []string{"inner", "outer"},
			want: files{"new": "monday", "db/rows": "monday"},
		},
		"a blank host": {
			restored: []string{"inner", "outer", "twin"},
			want:     files{"new": "monday", "db/rows": "monday"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			all := map[string]*Volume{
				"outer": n.hostPath("outer", "srv", nil),
				"twin":  n.hostPath("twin", "srv", nil),
				"inner": n.hostPath("inner", "srv/db", test.inner),
			}
			var volumes []*Volume
			for _, claim := range test.restored {
				volumes = append(volumes, fromBackup(all[claim]))
			}
			a := archive{claims: map[string]files{"shop/outer": outer, "shop/twin": outer, "shop/inner": {"rows": "monday"}}}
			testkit.Must(t, n.restore(a, Overwrite, volumes...))
			wantFiles(t, n.path("srv"), test.want)
		})
	}
}

func TestMissingInnerVolume(t *testing.T) {
	n := newTestNode(t)
	outer, inner := n.hostPath("outer", "srv", oldFiles()), n.hostPath("inner", "srv/db", nil)
	a := archive{claims: map[string]files{outer.Claim: {"new": "monday", "db/rows": "monday"}}}
	plan, err := n.open(SessionConfig{}).Plan(t.Context(), a.targets(outer), PlanOptions{Conflict: Overwrite, Unchanged: []string{inner.Claim}})
	testkit.Must(t, err)
	testkit.Must(t, plan.Apply(t.Context(), a))
	wantFiles(t, outer.Path, files{"new": "monday"})

	testkit.Must(t, n.restore(a, Overwrite, outer))
	n.wantStep("shop/inner is inside it and has no data")
}

func TestPoolAndBackupInsideVolume(t *testing.T) {
	n := newTestNode(t)
	n.setClass(dirpool.Class{HostDir: n.path("srv/k8s/volumes"), Quota: dirpool.QuotaNever})
	db := n.directory("db", oldFiles())
	browser := n.hostPath("browser", "srv", files{"old": "friday", "k8s/old": "friday", "node.tar": "a backup"})
	cfg := SessionConfig{Backups: []string{n.path("srv/node.tar")}}

	names, omitted, err := n.read(browser, cfg)
	if want := []string{"k8s/old", "old"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("the backup holds %q, %v; want %q", names, err, want)
	}
	want := []Omission{
		{Claim: browser.Claim, Path: n.path("srv/k8s/volumes"), Reason: "it is a pool of directory volumes"},
		{Claim: browser.Claim, Path: n.path("srv/node.tar"), Reason: "it is a backup"},
	}
	if !slices.Equal(omitted, want) {
		t.Errorf("it omits %v, want %v", omitted, want)
	}

	a := archiveOf(browser)
	plan, err := n.open(cfg).Plan(t.Context(), a.targets(browser), PlanOptions{Conflict: Overwrite})
	testkit.Must(t, err)
	testkit.Must(t, plan.Apply(t.Context(), a))
	wantFiles(t, db.Path, oldFiles())
	for name, want := range map[string]bool{"new": true, "node.tar": true, "old": false, "k8s/old": false} {
		if _, err := os.Stat(filepath.Join(browser.Path, name)); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMountInsideVolume(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	v := n.hostPath("media", "media", oldFiles())
	disktest.Tmpfs(t, n.path("media/library/movies"))
	files{"film": "the only copy"}.write(t, n.path("media/library/movies"))

	_, omitted, err := n.read(v, SessionConfig{})
	if want := (Omission{Claim: v.Claim, Path: n.path("media/library/movies"), Reason: "it is another mount", IsMount: true}); err != nil || !slices.Equal(omitted, []Omission{want}) {
		t.Errorf("the backup omits %v, %v; want %v", omitted, err, want)
	}
	older := archive{claims: map[string]files{v.Claim: {"library/movies/film": "from before the disk"}}}
	wantError(t, n.restore(older, Overwrite, v), "unmount it")
	testkit.Must(t, n.restore(archiveOf(v), Overwrite, v))
	wantFiles(t, v.Path, files{"new": "monday", "library/movies/film": "the only copy"})
}

func TestDirectoriesThatAreNeverReplaced(t *testing.T) {
	n := newTestNode(t)
	testkit.Must(t, os.Symlink(n.path("unmounted/data"), n.path("link")))
	for dir, says := range map[string]string{"root": "the node's root directory", "link": "a link to a directory that does not exist"} {
		v := n.hostPath(dir, dir, nil)
		wantError(t, n.restore(archiveOf(v), Overwrite, v), says)
	}
}

func TestWithoutTrash(t *testing.T) {
	n := newTestNode(t)
	n.setClass(dirpool.Class{HostDir: string(n.pool()), TrashPeriod: &metav1.Duration{}})
	volumes := []*Volume{n.directory("db", oldFiles()), n.hostPath("media", "srv", oldFiles())}
	testkit.Must(t, n.restore(archiveOf(volumes...), Overwrite, volumes...))
	if trash := n.trash(); len(trash) > 0 || !strings.Contains(n.steps[0], "cannot go to the trash") {
		t.Errorf("got the trash %q and the steps %q, want a warning first", trash, n.steps)
	}
}

func smallDisk(t *testing.T, dir, size string) {
	t.Helper()
	testenv.Need(t, "root")
	testkit.Must(t, os.MkdirAll(dir, 0o755))
	testkit.Must(t, unix.Mount("small", dir, "tmpfs", 0, "size="+size))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
}

func TestRoom(t *testing.T) {
	large := func(fill string) files { return files{"f": strings.Repeat(fill, 3<<20)} }
	for name, test := range map[string]struct {
		size    string
		says    string
		refused bool
		trashed int
	}{
		"for all":             {size: "16m", says: "is in the trash", trashed: 2},
		"for one at a time":   {size: "10m", says: "no room for the old and the new data of all claims"},
		"for none":            {size: "8m", refused: true},
		"but not for a trash": {size: "12400k", says: "the node will ERASE it", trashed: 2},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			smallDisk(t, n.path("disk"), test.size)
			n.setClass(dirpool.Class{HostDir: n.path("disk/volumes")})
			volumes := []*Volume{n.directory("a", large("o")), n.hostPath("b", "disk/b", large("o"))}
			err := n.restore(archive{claims: map[string]files{"shop/a": large("n"), "shop/b": large("n")}}, Overwrite, volumes...)
			want := large("n")
			if test.refused {
				wantError(t, err, "claim shop/a: its data needs 3.0Mi")
				want = large("o")
			} else {
				testkit.Must(t, err)
				n.wantStep(test.says)
			}
			for _, v := range volumes {
				wantFiles(t, v.Path, want)
			}
			if trash := n.trash(); len(trash) != test.trashed {
				t.Errorf("the trash has %q, want %d volumes", trash, test.trashed)
			}
		})
	}
}

func TestVolumeGetsTheSizeOfItsData(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	many := files{}
	for i := range 3000 {
		many[strings.Repeat("d", 1+i%7)+"/"+string(rune('一'+i))] = ""
	}
	for name, content := range map[string]files{"bytes": {"video": strings.Repeat("x", 24<<20)}, "files": many} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.setClass(dirpool.Class{HostDir: string(n.pool()), Quota: dirpool.QuotaImage})
			v := fromBackup(n.directory("photos", nil))
			testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: content}}, Reject, v))
			n.wantStep("which its data needs")
			wantFiles(t, v.Path, content)
		})
	}
}

func TestRestoreOfClaimWithNewerVolume(t *testing.T) {
	const backedUp, newer = "pvc-db_shop_db", "pvc-2_shop_db"
	type records = map[string]dirpool.Record
	owned, released := dirpool.Record{Claim: "shop/db"}, dirpool.Record{Claim: "shop/db", Released: true}
	for name, test := range map[string]struct {
		present  records
		conflict Conflict
		want     string // what the claim reads; "" if the restore is rejected
		volumes  int
	}{
		"no flag":                     {records{newer: owned}, Reject, "", 1},
		"keep":                        {records{newer: owned}, Preserve, newer, 1},
		"overwrite":                   {records{newer: owned}, Overwrite, "backup", 1},
		"the old volume was retained": {records{backedUp: released, newer: owned}, Preserve, newer, 2},
		"the old volume is in use":    {records{backedUp: owned, newer: owned}, Preserve, backedUp, 2},
		"two newer volumes":           {records{newer: owned, "pvc-3_shop_db": owned}, Preserve, "", 2},
		"the newer claim was deleted": {records{newer: released}, Reject, "backup", 2},
		"another namespace":           {records{"pvc-2_blog_db": {Claim: "blog/db"}}, Reject, "backup", 2},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := fromBackup(n.directory("db", nil))
			for dir, record := range test.present {
				n.addVolume(dir, record, files{"f": dir})
			}
			err := n.restore(archive{claims: map[string]files{v.Claim: {"f": "backup"}}}, test.conflict, v)
			if (err != nil) != (test.want == "") {
				t.Fatalf("got the error %v, want the data %q", err, test.want)
			}
			if got, _ := os.ReadFile(filepath.Join(v.Path, "f")); string(got) != test.want {
				t.Errorf("the claim reads %q, want %q", got, test.want)
			}
			contents, err := n.pool().Read()
			testkit.Must(t, err)
			if len(contents.Volumes) != test.volumes {
				t.Errorf("got the volumes %v, want %d", contents.Volumes, test.volumes)
			}
			if test.want == newer && contents.Volumes[backedUp].PVUID != v.Record.PVUID {
				t.Errorf("got the record %+v, want that of the backup", contents.Volumes[backedUp].Record)
			}
		})
	}
}

// The files are those that a process leaves which is killed in the middle of a swap.
func TestUnfinishedSwap(t *testing.T) {
	const stage = ".holdfast-import/"
	halfMoved := withStageMarker(files{stage + "foreign.json": "[]", "b": "old", stage + "old/a": "old", stage + "new/a": "new", stage + "new/c": "new"})
	crashes := map[string]func(n *testNode) *Volume{
		"of the files of a hostPath":  func(n *testNode) *Volume { return n.hostPath("db", "srv", halfMoved) },
		"of the files of a directory": func(n *testNode) *Volume { return n.directory("db", halfMoved) },
		"of a whole volume": func(n *testNode) *Volume {
			v := n.directory("db", files{"a": "old", "b": "old"})
			swap := filepath.Join(string(n.pool()), ".swap", v.dirName())
			files{"swap.json": `{"version":1,"as":"pvc-db-replaced-1","period":3600000000000}`}.write(n.t, swap)
			testkit.Must(n.t, os.Rename(filepath.Dir(v.Path), filepath.Join(swap, "old")))
			n.addVolume(v.dirName(), *fromBackup(v).Record, files{"a": "new", "c": "new"})
			testkit.Must(n.t, os.Rename(filepath.Dir(v.Path), filepath.Join(swap, "new")))
			return v
		},
	}
	uses := map[string]func(*testNode, *Volume) error{
		"mount": func(n *testNode, v *Volume) error { return n.checkMount(New(n.cfg), v) },
		"backup": func(n *testNode, v *Volume) error {
			_, _, err := n.read(v, SessionConfig{})
			return err
		},
	}
	for crashName, crash := range crashes {
		for useName, use := range uses {
			t.Run(crashName+" before a "+useName, func(t *testing.T) {
				n := newTestNode(t)
				v := crash(n)
				n.recordStage(v.Path)
				testkit.Must(t, use(n, v))
				wantFiles(t, v.Path, files{"a": "new", "c": "new"})
				if trash := n.trash(); len(trash) != 1 {
					t.Fatalf("the trash has %q", trash)
				}
				wantFiles(t, n.trash()[0], files{"a": "old", "b": "old"})
			})
		}
	}
}

func TestUnfinishedSwapAndOtherUsers(t *testing.T) {
	testenv.Need(t, "root", "pivot_root")
	const stage = ".holdfast-import/"
	halfMoved := withStageMarker(files{stage + "foreign.json": "[]", "b": "old", stage + "old/a": "old", stage + "new/a": "new"})

	for _, path := range []string{"srv", "srv/db", "srv/db/wal"} {
		t.Run("a pod with the hostPath "+path+" sees no mixture", func(t *testing.T) {
			n := newTestNode(t)
			v := n.hostPath("db", "srv/db", halfMoved)
			n.recordStage(v.Path)
			testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), n.path("srv/media"), false))
			wantFiles(t, v.Path, halfMoved)

			testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), n.path(path), false))
			wantFiles(t, v.Path, files{"a": "new"})
			n.wantStageRecords(0)
		})
	}
	t.Run("a stopped application finds its data again", func(t *testing.T) {
		n := newTestNode(t)
		v := n.hostPath("db", "srv/db", halfMoved)
		n.recordStage(v.Path)
		if missing := New(n.cfg).MissingDisk(v.Path + "/a"); missing != nil {
			t.Error(missing)
		}
		wantFiles(t, v.Path, files{"a": "new"})
	})
	t.Run("an abandoned download is removed before a pod starts", func(t *testing.T) {
		n := newTestNode(t)
		v := n.hostPath("db", "srv/db", withStageMarker(files{"b": "old", stage + "new/a": "new"}))
		n.recordStage(v.Path)
		testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), v.Path, false))
		wantFiles(t, v.Path, files{"b": "old"})
		if exists(v.Path + "/" + stage) {
			t.Error("the stage is left")
		}
	})
	t.Run("the files of a container are not moved", func(t *testing.T) {
		n := newTestNode(t)
		v := n.hostPath("db", "srv/db", halfMoved)
		n.recordStage(v.Path)
		startContainer(t, v.Path, "rw")
		wantError(t, n.checkMount(New(n.cfg), v), "in use by a container on this host")
		wantError(t, New(n.cfg).CheckHostPath(t.Context(), v.Path, false), "only a part of its files")
		wantFiles(t, v.Path, halfMoved)
	})
}

func TestInterruptedRestoreLeavesRoomForItsRepeat(t *testing.T) {
	large := strings.Repeat("n", 3<<20)
	for name, interrupt := range map[string]func(*testNode) *Volume{
		"hostPath": func(n *testNode) *Volume {
			n.recordStage("")
			return n.hostPath("db", "disk/db", withStageMarker(files{"old": large, ".holdfast-import/new/new": large}))
		},
		"directory": func(n *testNode) *Volume {
			v := n.directory("db", files{"old": large})
			files{"new": large}.write(n.t, filepath.Join(string(n.pool()), scratchPrefix+"1"))
			return v
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			smallDisk(t, n.path("disk"), "8m")
			n.setClass(dirpool.Class{HostDir: n.path("disk/volumes")})
			v := interrupt(n)
			testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: {"new": large}}}, Overwrite, v))
			wantFiles(t, v.Path, files{"new": large})
		})
	}
}

func TestFailedRestoreLeavesLostDirectoryLost(t *testing.T) {
	n := newTestNode(t)
	v := n.hostPath("db", "srv/db", nil)
	a := archiveOf(v)
	a.damage = errors.New("bad checksum")
	wantError(t, n.restore(a, Reject, v), "bad checksum")
	if _, err := os.Stat(n.path("srv")); err == nil {
		t.Error("the directory was created")
	}
}

func TestPlanIsLinear(t *testing.T) {
	allocations := func(count int) float64 {
		n := newTestNode(t)
		var volumes []*Volume
		for i := range count {
			volumes = append(volumes, n.directory(fmt.Sprint("db", i), oldFiles()))
		}
		s, targets := n.open(SessionConfig{}), archiveOf(volumes...).targets(volumes...)
		return testing.AllocsPerRun(1, func() {
			_, err := s.Plan(t.Context(), targets, PlanOptions{Conflict: Overwrite})
			testkit.Must(t, err)
		})
	}
	if few, many := allocations(4), allocations(40); many > 12*few {
		t.Errorf("got %v allocations for 40 volumes, and %v for 4", many, few)
	}
}
