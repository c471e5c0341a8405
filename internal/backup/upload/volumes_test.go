package upload

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestVolumesOfAnApplicationAreOfOneInstant(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.SetApplications(control.Application{Name: "shop", Claims: []string{db, media}})
	// The application writes until it is frozen, and again as soon as it is thawed.
	h.Intercept(func(call string) error {
		note := []byte("before " + call)
		return errors.Join(os.WriteFile(h.NoteFile(db), note, 0o644), os.WriteFile(h.NoteFile(media), note, 0o644))
	})
	h.backUp()
	if got, want := h.TakeCalls("freeze", "thaw"), []string{"freeze shop", "thaw shop"}; !slices.Equal(got, want) {
		t.Errorf("got the calls %q, want %q", got, want)
	}
	h.wantBackedUp("before freeze shop", db, media)
}

// The run succeeds for the other claim, and its retention removes the previous run.
func TestUnreadableClaimKeepsItsLastBackup(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		prepare func(host)
		want    string
	}{
		"its restore is unfinished": {
			func(h host) { testkit.Must(h.T, unfinished.EditClaims(h.Root, []string{db}, nil)) }, "repeat the restore",
		},
		"its directory is lost": {
			func(h host) { testkit.Must(h.T, os.RemoveAll(filepath.Dir(h.Dir(db)))) }, "the data is missing",
		},
		"its directories are nested too deeply": {func(h host) {
			h.SetApplications(control.Application{Name: "shop", Claims: []string{db, media}})
			testkit.Must(h.T, os.MkdirAll(filepath.Join(h.Dir(db), strings.Repeat("d/", 1600)), 0o755))
		}, "3072 bytes"},
		"its annotation is invalid": {func(h host) { h.Annotate(db, wellknown.Backup, "tyop") }, "tyop"},
		"its pod cannot be frozen": {func(h host) {
			h.SetApplications(control.Application{Name: "shop", Claims: []string{db}})
			h.FailCall("freeze shop")
		}, "injected fault"},
		"restic omits a file": {func(h host) {
			h.HookRestic(`case "$*" in backup*claims/shop/db) restic "$@"; echo "a file could not be read" >&2; exit 3; esac`)
		}, "not all of its data could be stored"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.AddClaim(media, "first")
			h.backUp()
			stored := h.part(db).Time
			h.WriteNote("second", db, media)
			test.prepare(h)

			h.mustRun(Config{})
			h.wantRuns(1)
			h.wantBackedUp("first", db)
			h.wantBackedUp("second", media)
			h.wantFailure(h.part(db).Failure, test.want)
			if got := h.part(db).Time; !got.Equal(stored) {
				t.Errorf("the time of its last backup is %v, want %v", got, stored)
			}
			if got := h.Restic("dump", "--no-lock", "--path", catalog.VolumePath(db), "latest", catalog.VolumePath(db)+"/note"); got != "first" {
				t.Errorf("restic's own latest snapshot has %q", got)
			}
		})
	}
}

func TestClaimWithoutAnyBackupIsMissing(t *testing.T) {
	h := newHost(t)
	h.Annotate(db, wellknown.Backup, "tyop")
	if omitted := h.backUp().Omitted; len(omitted) == 0 || omitted[0].Claim != db {
		t.Errorf("got %+v, want the claim to be missing", omitted)
	}
	if got := h.Runs()[0].Missing; !slices.Equal(got, []string{db}) {
		t.Errorf("the backup names %q as missing, want the claim", got)
	}
}

// A restore of such a backup would lack a claim whose data is in the repository.
func TestNoBackupWithoutThePartsItCarriesOver(t *testing.T) {
	h := newHost(t)
	h.backUp()
	h.Annotate(db, wellknown.Backup, "tyop")
	h.FailRestic("dump*", 1, "Fatal: injected fault")
	_, err := h.run(Config{})
	backuphost.WantError(t, err, "carry over the last backup of "+db)
	h.wantBackedUp("first", db)
}

func TestNoBackupNamesARemovedSnapshot(t *testing.T) {
	h := newHost(t)
	removeSnapshots := func() {
		files, err := filepath.Glob(h.Settings.Backups.Repository + "/snapshots/*")
		testkit.Must(t, err)
		for _, file := range files {
			testkit.Must(t, os.Remove(file))
		}
	}
	_, err := h.run(Config{Scheduled: true, Progress: h.at("uploading the node's state", removeSnapshots)})
	backuphost.WantError(t, err, "was removed or changed during the backup")
	h.wantRuns(0)
}

func TestLiveVolumeThatIsReplacedIsNotStored(t *testing.T) {
	h := newHost(t)
	dir := h.AddHostDirectory("site", "first")
	h.backUp()
	replace := func() {
		if err := errors.Join(os.Rename(dir, dir+".old"), os.Mkdir(dir, 0o755)); err != nil {
			t.Error(err)
		}
	}
	h.mustRun(Config{Scheduled: true, Progress: h.at(dir+": uploading without a freeze", replace)})
	h.wantBackedUp("first", dir)
	h.wantFailure(h.part(dir).Failure, "was replaced or deleted")
}

// A pod can make restic stall, or print what a failing storage would.
func TestVolumeCannotImitateTheStorage(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ mode, name string }{
		{wellknown.BackupConsistent, "daily cap exceeded"},
		{wellknown.BackupFrozen, "a returned error, retrying after 1s: quota"},
		{wellknown.BackupLive, "no space left"},
	} {
		t.Run(test.mode, func(t *testing.T) {
			h := newHost(t)
			h.AddClaim(media, "first")
			h.Annotate(db, wellknown.Backup, test.mode)
			h.backUp()
			h.WriteNote("second", db, media)
			testkit.WriteFile(t, filepath.Join(h.Dir(media), "larger"), "so that db is stored first")
			h.FailRestic("backup*claims/shop/db", 1, "can not obtain extended attribute user.a for /"+test.name)

			h.backUp()
			if calls := h.ResticCalls(); slices.Contains(calls, "prune") {
				t.Errorf("got the calls %q, want no prune", calls)
			}
			h.wantBackedUp("first", db)
			h.wantBackedUp("second", media)
			h.wantFailure(h.part(db).Failure, "restic has failed on this volume")
			if hint := h.part(db).Failure.Hint; hint != "" {
				t.Errorf("got the storage's remedy %q", hint)
			}
		})
	}
}

func TestFailedStorageEndsTheRunAtTheFirstVolume(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.backUp()
	h.FailRestic("backup*", 1, "dial tcp: connection refused")
	_, err := h.run(Config{Scheduled: true})
	backuphost.WantError(t, err, restic.ErrUnreachable.Error())
	if uploads := slices.DeleteFunc(h.ResticCalls(), func(call string) bool { return call != "backup" }); len(uploads) != 2 {
		t.Errorf("got %d uploads, want one volume and the probe", len(uploads))
	}
}

func TestFailingClaimsOfANamespaceShareOneProbe(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.FailRestic("backup*claims/shop/*", 1, "daily cap exceeded")
	h.backUp()
	if snapshots := h.Restic("snapshots", "--no-lock"); strings.Count(snapshots, catalog.DraftDir+"/probe") != 1 {
		t.Errorf("want one probe among the snapshots:\n%s", snapshots)
	}
}

func TestFailingNamespaceIsStoredLast(t *testing.T) {
	h := newHost(t)
	for _, claim := range []string{"user/a", "user/b"} {
		h.AddClaim(claim, "first")
		h.Annotate(claim, wellknown.Backup, wellknown.BackupLive)
	}
	testkit.WriteFile(t, filepath.Join(h.Dir(db), "larger"), strings.Repeat("x", 1<<16))
	log := filepath.Join(t.TempDir(), "log")
	h.HookRestic(`case "$*" in
		backup*claims/user/*) echo user >>` + log + `; echo timeout >&2; exit 1;;
		backup*claims/shop/db) echo shop >>` + log + `;;
	esac`)
	h.backUp()

	order, err := os.ReadFile(log)
	testkit.Must(t, err)
	if got, want := slices.Compact(strings.Fields(string(order))), []string{"user", "shop", "user"}; !slices.Equal(got, want) {
		t.Errorf("got uploads in the order %q, want %q", got, want)
	}
}

func TestFrozenVolumeGetsNoSecondAttempt(t *testing.T) {
	h := newHost(t)
	h.Annotate(db, wellknown.Backup, wellknown.BackupFrozen)
	h.backUp()
	h.WriteNote("second", db)
	h.FailRestic("backup*claims/shop/db", 1, "timeout")
	h.mustRun(Config{Scheduled: true, Progress: h.at("trying again", func() { t.Error("the volume got a second attempt") })})
	h.wantFailure(h.part(db).Failure, "restic has failed on this volume")
}

func TestLiveVolumeThatFillsTheStorageGetsASecondAttempt(t *testing.T) {
	h := newHost(t)
	h.Annotate(db, wellknown.Backup, wellknown.BackupLive)
	h.backUp()
	h.WriteNote("second", db)
	pruned := filepath.Join(t.TempDir(), "pruned")
	h.HookRestic(`case "$*" in
		prune*) touch ` + pruned + `;;
		backup*claims/shop/db|backup*probe) [ -e ` + pruned + ` ] || { echo "no space left on device" >&2; exit 1; };;
	esac`)
	h.backUp()
	h.wantBackedUp("second", db)
}

func TestManyClaimsCostOnlyTheirNamespace(t *testing.T) {
	h := newHost(t)
	// The invalid annotation spares the test hundreds of uploads. The tags of a run also name the claims that have failed.
	name := func(n int) string { return fmt.Sprintf("%s/%03d", strings.Repeat("u", 220), n) }
	const claims = 600
	for n := range claims {
		h.AddClaim(name(n), "first")
		if n < claims-1 {
			h.Annotate(name(n), wellknown.Backup, "tyop")
		}
	}
	uploaded := filepath.Join(t.TempDir(), "uploaded")
	h.HookRestic(`case "$*" in backup*claims/` + name(claims-1) + `) touch ` + uploaded + `; esac`)
	h.backUp()
	h.wantBackedUp("first", db)
	h.wantFailure(h.part(name(claims-1)).Failure, "index of the backup is full")
	if exists(uploaded) {
		t.Error("a claim that no run names was uploaded")
	}
}

func TestKeyOfEncryptedSecrets(t *testing.T) {
	h := newHost(t)
	keyFile := h.Disk + "/key"
	testkit.Must(t, keyring.Create(keyFile))
	testkit.Must(t, keyring.WriteSettings(h.Path("state"), keyring.Settings{KeyFile: keyFile}))
	key, err := os.ReadFile(keyFile)
	testkit.Must(t, err)
	h.backUp()
	if state := h.Restic("dump", "--no-lock", h.Runs()[0].ID, catalog.StatePath); !strings.Contains(state, string(key)) {
		t.Error("the backup lacks the key")
	}

	testkit.WriteFile(t, keyFile, "damaged")
	h.backUp()
	h.wantFailure(h.part("the key of the encrypted Secrets").Failure, keyFile)
}

func TestImages(t *testing.T) {
	h := newHost(t)
	h.Annotate(db, wellknown.Backup, wellknown.BackupExclude)
	wantImages := func(want string) (snapshot string) {
		t.Helper()
		part, ok := h.Runs()[0].Part(catalog.ImagesName)
		if !ok {
			t.Fatal("the backup has no images")
		}
		if got := h.Restic("dump", "--no-lock", part.Snapshot, catalog.ImagesPath); got != want {
			t.Errorf("the backup has the images %q, want %q", got, want)
		}
		return part.Snapshot
	}
	// The connection to the runtime times out on a host that stalls for a second.
	backUpImages := func() {
		t.Helper()
		testkit.Eventually(t, "the images are backed up", func() error {
			h.backUp()
			return h.Failures()
		})
	}
	h.LoadImages("app:1")
	backUpImages()
	first := wantImages("app:1")
	backUpImages()
	if wantImages("app:1") != first {
		t.Error("the same images were uploaded again")
	}

	t.Log("the runtime fails")
	h.LoadImages("app:2")
	h.FailCall("list images")
	h.backUp()
	wantImages("app:1")
	h.wantFailure(h.part(catalog.ImagesName).Failure, "list images")
	h.FailCall("")

	t.Log("the runtime has not loaded the images of a restore yet")
	testkit.WriteFile(t, h.Path(instance.RestoredImages), "")
	h.backUp()
	wantImages("app:1")
	testkit.Must(t, os.Remove(h.Path(instance.RestoredImages)))
	backUpImages()
	wantImages("app:2")

	t.Log("the node is stopped")
	h.Stop()
	h.mustRun(Config{})
	wantImages("app:2")
}
