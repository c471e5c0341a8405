package upload

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRetention(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change   func(host)
		isUnsafe bool
	}{
		"removes an expired backup": {func(host) {}, false},
		"waits for a check to pass": {func(h host) {
			h.EditStatus(func(s *offsite.Status) { s.Check.Failure.Message = "damaged" })
		}, true},
		"waits while the node has its last good settings": {func(h host) { h.SetProblems(health.Problem{Code: health.SettingsFallback}) }, true},
		"waits while the agent does not report":           {func(h host) { h.FailCall("report") }, true},
		"keeps the backup of an earlier store":            {func(h host) { h.SetStoreUID("empty successor") }, true},
		"keeps the last backup of a deleted claim":        {func(h host) { h.DeleteClaim(db) }, true},
		"keeps the last backup of an emptied claim":       {func(h host) { testkit.Must(h.T, os.Remove(h.NoteFile(db))) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.backUp()
			h.WriteNote("second", db)
			test.change(h)
			h.EditStatus(func(s *offsite.Status) { s.Retention = offsite.Task{} })
			h.backUp()

			runs, want := h.Runs(), "second"
			if test.isUnsafe {
				want = "first"
			}
			if got := h.NoteIn(runs[len(runs)-1], db); got != want {
				t.Errorf("the oldest backup has %q, want %q", got, want)
			}
		})
	}
}

func TestRetentionKeepsTheBackupOfAnEmptiedFile(t *testing.T) {
	for _, mode := range []string{"consistent", "live"} {
		t.Run(mode, func(t *testing.T) {
			h := newHost(t)
			h.DeleteClaim(db)
			dir := h.Disk + "/site"
			h.WriteNote("precious", dir)
			h.AddWorkload("site", h.NoteFile(dir), mode)
			h.backUp()
			testkit.Must(t, os.Truncate(h.NoteFile(dir), 0))
			for range 2 {
				h.EditStatus(func(s *offsite.Status) { s.Retention = offsite.Task{} })
				h.backUp()
			}
			if got := len(h.Runs()); got != 2 {
				t.Errorf("got %d backups, want the latest, and the last one with the file's content", got)
			}
		})
	}
}

// An application initializes a new directory in the place of one that is lost.
func TestRetentionKeepsTheBackupOfALostDirectory(t *testing.T) {
	h := newHost(t)
	h.DeleteClaim(db)
	dir := h.AddHostDirectory("site", "precious")
	h.backUp()
	testkit.Must(t, os.Rename(dir, dir+".lost"))
	for _, note := range []string{"initialized", "in use"} {
		h.WriteNote(note, dir)
		h.mustRun(Config{})
	}
	var notes []string
	for _, run := range h.Runs() {
		notes = append(notes, h.NoteIn(run, dir))
	}
	if want := []string{"in use", "precious"}; !slices.Equal(notes, want) {
		t.Errorf("the backups have %q, want %q", notes, want)
	}
}

func TestFullStorage(t *testing.T) {
	t.Parallel()
	for name, appendOnly := range map[string]bool{"gets room": false, "stays full if it is append-only": true} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			for _, size := range []int{4 << 20, 1 << 10} {
				h.WriteBulk(db, size)
				h.backUp()
			}
			if appendOnly {
				h.Configure(func(c *nodeconfig.Config) {
					c.Backups.AppendOnly = true
					c.Backups.Retention = nodeconfig.Retention{}
				})
			}
			h.LeaveFree(h.BackupDisk, 1<<20)
			h.WriteBulk(db, 2<<20)
			h.WriteNote("second", db)

			_, err := h.run(Config{})
			if !appendOnly {
				testkit.Must(t, err)
				h.wantBackedUp("second", db)
				return
			}
			backuphost.WantError(t, err, restic.ErrFull.Error())
			if calls := h.ResticCalls(); slices.Contains(calls, "forget") || slices.Contains(calls, "prune") {
				t.Errorf("got the calls %q, want no removal", calls)
			}
			h.wantBackedUp("first", db)
		})
	}
}

func TestFailedCheckRemovesNothing(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ hook, want string }{
		"restic finds damage":          {`if [ "$1" = check ]; then echo "Fatal: repository contains errors" >&2; exit 1; fi`, "contains errors"},
		"the state cannot be restored": {`if [ "$1" = dump ]; then restic "$@" >"$dir/state"; exec head -c 4096 "$dir/state"; fi`, "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.backUp()
			h.HookRestic(test.hook)
			result := h.mustRun(Config{Check: true})
			h.wantFailure(result.Status.Check.Failure, test.want)
			h.wantRuns(2)
		})
	}
}

// Only the files of a filesystem with reliable timestamps are compared, once they have not changed for a while.
func TestCheckComparesStoredFilesWithTheirOriginals(t *testing.T) {
	t.Parallel()
	h := host{backuphost.New(t)}
	device := testenv.LoopDevice(t, 64<<20)
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, h.VolumesDir(), "ext4")
	h.AddClaim(db, "first")
	h.HookRestic(`if [ "$1" = restore ]; then restic "$@"; while [ "$1" != --target ]; do shift; done; echo other >"$2/note"; exit; fi`)
	testkit.Until(t, "a check compares the file", func() bool {
		h.mustRun(Config{Check: true})
		return slices.Contains(h.ResticCalls(), "restore")
	})
	h.wantFailure(h.Status().Check.Failure, "differs from its unchanged original")
}

func TestCheckOfLockedRepositoryRemainsDue(t *testing.T) {
	h := newHost(t)
	h.EditStatus(func(s *offsite.Status) { s.Check = offsite.Task{} })
	h.FailRestic("check*", 11, "Fatal: repository is already locked")
	result := h.backUp()
	if check := h.Status().Check; result.Checked || check.Failure != (offsite.Failure{}) || !check.IsDue(offsite.Week, time.Now()) {
		t.Errorf("got %+v, want the check to be due, without a failure", check)
	}
}

func TestRepair(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(t *testing.T, pack string){
		"a lost pack":    func(t *testing.T, pack string) { testkit.Must(t, os.Remove(pack)) },
		"a corrupt pack": backuphost.FlipBit,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.Configure(func(c *nodeconfig.Config) { c.Backups.Retention.Last = new(2) })
			h.WriteBulk(db, 1<<20)
			h.backUp()
			damage(t, h.LargestPack())

			if failure := h.mustRun(Config{Repair: true}).Status.Check.Failure; failure != (offsite.Failure{}) {
				t.Errorf("the check has failed: %+v", failure)
			}
			want, err := os.ReadFile(h.Dir(db) + "/bulk")
			testkit.Must(t, err)
			part, _ := h.Runs()[1].Part(db)
			if h.Restic("dump", "--no-lock", part.Snapshot, catalog.VolumePath(db)+"/bulk") != string(want) {
				t.Error("the earlier backup is not healed")
			}
		})
	}
}

func TestCorruptSnapshotIsNamed(t *testing.T) {
	h := newHost(t)
	h.backUp()
	id := h.Runs()[0].ID
	backuphost.FlipBit(t, filepath.Join(h.Settings.Backups.Repository, "snapshots", id))
	if hint := h.mustRun(Config{Check: true}).Status.Check.Failure.Hint; !strings.Contains(string(hint), "move the file snapshots/"+id[:10]) {
		t.Errorf("got the hint %q, want it to name the file", hint)
	}
}
