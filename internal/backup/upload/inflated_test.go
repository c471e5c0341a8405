package upload

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// inflate gives the claim db a sparse file of 1 TiB.
func (h host) inflate() {
	file := filepath.Join(h.Dir(db), "holes")
	testkit.Must(h.T, os.WriteFile(file, nil, 0o644))
	testkit.Must(h.T, os.Truncate(file, 1<<40))
}

// failUploadOfDB makes restic report an unreadable file in the claim db, without reading any.
func (h host) failUploadOfDB() {
	h.HookRestic(`case "$*" in backup*claims/shop/db) echo "a file could not be read" >&2; exit 3; esac`)
}

func TestOnlyOneScheduledRunStoresInflatedVolumes(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.backUp()
	h.WriteNote("second", db, media)
	h.inflate()
	h.failUploadOfDB()

	lock, err := nodeaccess.AwaitLock(t.Context(), h.Instance, nodeaccess.InflatedLock, unix.LOCK_EX, nil)
	testkit.Must(t, err)
	h.mustRun(Config{Scheduled: true})
	h.wantBackedUp("first", db)
	h.wantBackedUp("second", media)
	if failure := h.part(db).Failure; failure.Message != "" {
		t.Errorf("the run has not passed over the inflated claim: %s", failure.Message)
	}

	testkit.Must(t, lock.Close())
	h.mustRun(Config{Scheduled: true})
	if h.part(db).Failure.Message == "" {
		t.Error("the run has made no attempt at the inflated claim, although no other run is storing one")
	}
}

func TestTooSparseClaimDelaysNeitherBackupNorRetention(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.backUp()
	h.WriteNote("second", db, media)
	h.inflate()
	testkit.Must(t, os.Truncate(filepath.Join(h.Dir(db), "holes"), 2<<40))
	h.failUploadOfDB()

	h.mustRun(Config{})
	h.wantRuns(1)
	h.wantBackedUp("first", db)
	h.wantBackedUp("second", media)
	h.wantFailure(h.part(db).Failure, "1 TiB of holes")
}

func TestInflatedVolumeIsLastAndNotReadWhileFrozen(t *testing.T) {
	if err := claimdata.CheckFUSE(); err != nil {
		t.Skipf("without FUSE, each volume is read while it is frozen: %v", err)
	}
	h := newHost(t)
	h.AddClaim(media, strings.Repeat("larger than the data of db", 1000))
	h.SetApplications(control.Application{Name: "shop", Claims: []string{db}}, control.Application{Name: "other", Claims: []string{media}})
	h.Annotate(db, wellknown.Backup, wellknown.BackupFrozen)
	h.inflate()
	// The marker exists once restic has been started for db.
	marker := filepath.Join(t.TempDir(), "uploaded")
	h.HookRestic(`case "$*" in backup*claims/shop/db) touch ` + marker + `; echo "a file could not be read" >&2; exit 3; esac`)
	var before []string
	h.Intercept(func(call string) error {
		if !exists(marker) && (strings.HasPrefix(call, "freeze") || strings.HasPrefix(call, "thaw")) {
			before = append(before, call)
		}
		return nil
	})

	h.mustRun(Config{})
	if want := []string{"freeze other", "thaw other", "freeze shop", "thaw shop"}; !slices.Equal(before, want) {
		t.Errorf("got the calls %q before the upload of the inflated claim, want %q", before, want)
	}
}

// A longUpload is a repository that processes that many bytes, unless it is interrupted.
type longUpload struct {
	claimdata.Repository
	bytes int64
}

func (r longUpload) Upload(ctx context.Context, data claimdata.Upload) (string, error) {
	data.Progress(r.bytes)
	return "snapshot", ctx.Err()
}

func TestUploadIsBoundedByItsSurvey(t *testing.T) {
	for name, test := range map[string]struct {
		space, length, read int64
		want                error
	}{
		"it has grown a little":            {1 << 30, 1 << 30, 100 << 30, nil},
		"each file has two links":          {4 << 40, 8 << 40, 8 << 40, nil},
		"it was inflated at its survey":    {1 << 30, 1 << 40, 1 << 40, nil},
		"it was inflated after its survey": {1 << 30, 1 << 30, 1 << 40, errGrown},
		"it was inflated further":          {1 << 30, 1 << 40, 2 << 40, errGrown},
	} {
		group := []*claimdata.Volume{{Usage: claimdata.Usage{Space: test.space}, Length: test.length}}
		_, err := bounded(longUpload{bytes: test.read}, group).Upload(t.Context(), claimdata.Upload{Progress: func(int64) {}})
		if !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}
