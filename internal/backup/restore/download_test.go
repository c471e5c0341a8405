package restore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// newDamagedHost returns a host whose repository cannot provide the files bulk and twin of the claim db.
func newDamagedHost(t *testing.T) *host {
	t.Helper()
	h := newHost(t)
	h.DeleteClaim(media)
	h.WriteBulk(db, 256<<10)
	testkit.Must(t, os.Link(h.Dir(db)+"/bulk", h.Dir(db)+"/twin"))
	h.backUpToRepository()
	h.WriteNote(present, db)
	backuphost.FlipBit(t, h.LargestPack())
	return h
}

func TestDamagedRepository(t *testing.T) {
	h := newDamagedHost(t)
	h.runShop(db)
	backuphost.WantError(t, h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, DryRun: true}, db), errPartial.Error())
	err := h.overwrite(db)
	h.WantNote(present, db)
	backuphost.WantError(t, err, errPartial.Error())
	h.wantCalls()
	if h.Status().Check.Failure.Message == "" {
		t.Error("the damage is not recorded, so the retention would go on")
	}

	t.Log("a partial restore keeps the present data in the trash")
	h.partial = true
	backuphost.WantError(t, h.overwrite(db), `"/bulk"`)
	h.WantNote(saved, db)
	for _, name := range []string{"bulk", "twin"} {
		if exists(filepath.Join(h.Dir(db), name)) {
			t.Errorf("the damaged file %s passes for intact", name)
		}
	}
	h.mustUndo()
	h.WantNote(present, db)

	t.Log("and is rejected without a trash")
	h.disableTrash()
	err = h.overwrite(db)
	h.WantNote(present, db)
	backuphost.WantError(t, err, "may have what the backup lacks")
}

// After that repair, restic restores the shortened files without an error.
func TestRepairedSnapshotIsIncomplete(t *testing.T) {
	h := newDamagedHost(t)
	h.Restic("repair", "packs", filepath.Base(h.LargestPack()))
	h.Restic("repair", "snapshots", "--forget")
	err := h.overwrite(db)
	h.WantNote(present, db)
	backuphost.WantError(t, err, `"restic repair snapshots" has cut`)
}

func TestMissingDataIsDamage(t *testing.T) {
	h := newDamagedHost(t)
	testkit.Must(t, os.Remove(h.LargestPack()))
	h.Restic("repair", "index")
	backuphost.WantError(t, h.overwrite(db), "the repository has lost data")
	if h.Status().Check.Failure.Message == "" {
		t.Error("the damage is not recorded")
	}
}

func TestNamesInAVolumeAreNoDamage(t *testing.T) {
	h := newHost(t)
	testkit.Must(t, unix.Setxattr(h.NoteFile(db), "trusted.a=b", []byte("1"), 0))
	h.backUpToRepository()
	wantNoDamage := func(err error, want string) {
		t.Helper()
		backuphost.WantError(t, err, want)
		if failure := h.Status().Check.Failure.Message; failure != "" {
			t.Errorf("the repository counts as damaged: %s", failure)
		}
	}
	wantNoDamage(h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, DryRun: true}, db), "writing header")

	h.FailRestic("restore*", 1, "Fatal: open /Unknown blob 1: input/output error")
	wantNoDamage(h.overwrite(db), "input/output error")
}

func TestMarkDamaged(t *testing.T) {
	dir := t.TempDir()
	backuptest.WriteTree(t, dir, map[string]string{"db": "zeros", "intact": "intact", "taken": "zeros", "taken.damaged": "the user's"})
	testkit.Must(t, os.Link(dir+"/db", dir+"/link"))
	_, err := markDamaged(dir, sets.New("/db", "/taken"))
	testkit.Must(t, err)

	files := backuptest.ReadTree(t, dir)
	for name, content := range files {
		if content == "zeros" && filepath.Ext(name) != damagedSuffix {
			t.Errorf("the damaged file %s passes for intact", name)
		}
	}
	if len(files) != 5 || files["intact"] != "intact" || files["taken.damaged"] != "the user's" {
		t.Errorf("got %q, want all files, and the intact ones unchanged", files)
	}
}

func TestOperatorLearnsOfOlderData(t *testing.T) {
	h := newHost(t)
	h.backUpToRepository()
	h.Annotate(db, wellknown.Backup, "tyop")
	testkit.Must(t, os.Remove(h.NoteFile(media)))
	h.backUpToRepository()
	dryRun := ClaimConfig{Overwrite: true, DryRun: true}
	testkit.Must(t, h.restoreClaims(t.Context(), dryRun, db, media))
	h.steps.Want(db + " could not be read at this backup")
	h.steps.Want(media + ": it was empty at this backup")

	t.Log("the newest backup has lost a snapshot")
	part, _ := h.Runs()[0].Part(media)
	h.Restic("forget", part.Snapshot)
	testkit.Must(t, h.overwrite(media))
	h.steps.Want("passing over the backup of")
	h.WantNote(saved, media)

	entries, err := ListRepository(t.Context(), h.Settings.Backups, catalog.Query{}, h.steps.Step)
	if err != nil || len(entries) != 2 || !slices.Equal(entries[1].Expired, []string{media}) {
		t.Errorf("got %+v, %v; want two backups, the last without %s", entries, err, media)
	}
}

func TestPathInsideAHostDirectory(t *testing.T) {
	h := newHostWithDirectories(t, "site")
	site := h.Disk + "/site"
	h.WriteNote(saved, site+"/uploads")
	h.backUpToRepository()

	h.query.Claims = []string{site + "/uploads"}
	nested, ok := errors.AsType[*NestedError](h.overwrite(h.query.Claims...))
	if !ok {
		t.Fatal("the path was not found inside the directory")
	}
	h.Restic(append(nested.ResticArgs, "--target", h.Disk+"/copy")...)
	h.WantNote(saved, h.Disk+"/copy")

	h.query.Claims = []string{site + "/tyop"}
	backuphost.WantError(t, h.overwrite(h.query.Claims...), "check the path")
}

func TestFormerPaths(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testkit.Must(t, err)
	testkit.Must(t, os.Mkdir(dir+"/photos", 0o755))
	testkit.Must(t, os.Symlink("photos", dir+"/link"))
	backups := []catalog.Entry{{Volumes: []string{"default/db", dir, dir + "/link", dir + "/gone"}}, {Volumes: []string{dir + "/photos"}}}
	if got, want := formerPaths(t.Context(), backups, []string{dir + "/photos"}), []string{dir + "/link"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
