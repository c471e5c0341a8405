package restore

import (
	"bytes"
	"context"
	"os"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/backup/upload"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { backuphost.Main(m) }

const (
	db    = "shop/db"
	media = "shop/media"

	// The notes of volumes: at their backup, and afterwards.
	saved   = "saved"
	present = "present"
)

// A host restores from the backup that it has taken last.
type host struct {
	*backuphost.Host
	steps *backuphost.Steps
	// source is the backup file. If it is zero, the backup is the one that query selects in the repository.
	source  archive.Source
	query   catalog.Query
	partial bool
}

// newSerialHost returns a host without claims.
func newSerialHost(t *testing.T) *host {
	t.Helper()
	return &host{Host: backuphost.New(t), steps: &backuphost.Steps{T: t}}
}

// newHost makes the test parallel, and returns a host with the claims db and media.
func newHost(t *testing.T) *host {
	t.Helper()
	t.Parallel()
	h := newSerialHost(t)
	h.AddClaim(db, saved)
	h.AddClaim(media, saved)
	return h
}

func (h *host) backUpToFile() {
	h.T.Helper()
	file := h.BackupDisk + "/node.backup"
	_, err := backupfile.Create(h.T.Context(), backupfile.Config{Instance: h.Instance, File: file, Volumes: true, Progress: backuptest.Quiet{}})
	testkit.Must(h.T, err)
	h.source = archive.Source{File: file}
}

func (h *host) backUpToRepository() {
	h.T.Helper()
	_, err := upload.Run(h.T.Context(), upload.Config{Instance: h.Instance, Scheduled: true, Progress: backuptest.Quiet{}})
	testkit.Must(h.T, err)
	h.source = archive.Source{}
}

// forEachSource runs a test with each kind of backup of db and media, which have changed since.
func forEachSource(t *testing.T, test func(*testing.T, *host)) {
	t.Parallel()
	for name, backUp := range map[string]func(*host){"file": (*host).backUpToFile, "repository": (*host).backUpToRepository} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			backUp(h)
			h.WriteNote(present, db, media)
			test(t, h)
		})
	}
}

// stream replaces the backup file by a stream that cannot seek, without that many bytes at its end.
func (h *host) stream(missing int) {
	h.T.Helper()
	data, err := os.ReadFile(h.source.File)
	testkit.Must(h.T, err)
	h.source = archive.Source{Input: bytes.NewBuffer(data[:len(data)-missing])}
}

func (h *host) withSource(ctx context.Context, use func(Source) error) error {
	if h.source != (archive.Source{}) {
		return use(Source{Source: h.source})
	}
	return WithRepository(ctx, h.Root, h.Settings.Backups, h.query, h.steps, func(source Source) error {
		source.Partial = h.partial
		return use(source)
	})
}

func (h *host) restoreNode(ctx context.Context, cfg NodeConfig) (done Restored, _ error) {
	if cfg.RootDir == "" {
		cfg.RootDir = h.Root
	}
	cfg.Progress = h.steps
	err := h.withSource(ctx, func(source Source) (err error) {
		cfg.Source = source
		cfg.UsedFiles = yamlFiles
		done, err = Node(ctx, cfg)
		return err
	})
	return done, err
}

func (h *host) mustRestoreNode(cfg NodeConfig) Restored {
	h.T.Helper()
	done, err := h.restoreNode(h.T.Context(), cfg)
	testkit.Must(h.T, err)
	return done
}

func (h *host) claimConfig(cfg ClaimConfig) ClaimConfig {
	cfg.Instance = h.Instance
	cfg.Progress = h.steps
	return cfg
}

func (h *host) restoreClaims(ctx context.Context, cfg ClaimConfig, claims ...string) error {
	return h.withSource(ctx, func(source Source) error {
		_, err := Claims(ctx, h.claimConfig(cfg), claims, source)
		return err
	})
}

func (h *host) overwrite(claims ...string) error {
	return h.restoreClaims(h.T.Context(), ClaimConfig{Overwrite: true}, claims...)
}

func (h *host) undo(cfg ClaimConfig) (Undone, error) {
	return Undo(h.T.Context(), h.claimConfig(cfg), archive.Selection{}, false)
}

func (h *host) mustUndo() Undone {
	h.T.Helper()
	done, err := h.undo(ClaimConfig{})
	testkit.Must(h.T, err)
	return done
}

func accept(context.Context, []string) error { return nil }

// disableTrash makes a restore erase the data that it replaces.
func (h *host) disableTrash() {
	h.Configure(func(c *nodeconfig.Config) {
		c.Disks.DirectoryClassMap = map[string]diskconfig.DirectoryClass{diskconfig.BuiltIn: {Class: dirpool.Class{TrashPeriod: &metav1.Duration{}}}}
	})
}

// runShop gives the node the application "shop", which uses claims.
func (h *host) runShop(claims ...string) {
	h.SetApplications(control.Application{Name: "shop", Claims: claims})
}

// wantCalls checks what has stopped, started or restarted applications since the last check.
func (h *host) wantCalls(want ...string) {
	h.T.Helper()
	if got := h.TakeCalls("stop", "start", "start-paused", "restart"); !slices.Equal(got, want) {
		h.T.Errorf("got the calls %q, want %q", got, want)
	}
}

func (h *host) wantUnfinished(want bool) {
	h.T.Helper()
	if got := unfinished.Exists(h.Root); got != want {
		h.T.Errorf("a restore is recorded as unfinished: got %t, want %t", got, want)
	}
}

// interruptAtEveryStep calls restore repeatedly, and cancels it one step later each time, until it ends first.
// check follows each call.
func (h *host) interruptAtEveryStep(restore func(context.Context) error, check func(err error)) {
	h.T.Helper()
	for step, interrupted := 1, true; interrupted && !h.T.Failed(); step++ {
		ctx, cancel := context.WithCancel(h.T.Context())
		steps := 0
		h.steps.OnStep = func(string) {
			if steps++; steps == step {
				h.T.Log("interrupted here")
				cancel()
			}
		}
		err := restore(ctx)
		interrupted = ctx.Err() != nil
		cancel()
		if !interrupted {
			testkit.Must(h.T, err)
		}
		check(err)
	}
}
