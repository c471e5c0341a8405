package restore

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file tests the restore of a whole node that has volumes.

var errDeclined = errors.New("the operator has declined")

func decline(context.Context, []string) error { return errDeclined }

func TestNodeWithVolumes(t *testing.T) {
	forEachSource(t, func(t *testing.T, h *host) {
		t.Log("a dry run, while the node runs")
		h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite, DryRun: true})
		h.steps.Want(db + ": the data of the backup would replace its present data")
		h.WantNote(present, db, media)

		t.Log("without one claim")
		h.Stop()
		h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite, Exclude: []string{db}})
		h.WantNote(present, db)
		h.WantNote(saved, media)
		h.wantUnfinished(false)

		t.Log("the undo")
		h.mustUndo()
		h.WantNote(present, db, media)

		t.Log("only into the claims that have no data")
		testkit.Must(t, os.Remove(h.NoteFile(media)))
		if done := h.mustRestoreNode(NodeConfig{Conflict: claimdata.Preserve}); !slices.Equal(done.Retained, []string{db}) {
			t.Errorf("got %q as retained, want %s", done.Retained, db)
		}
		h.WantNote(present, db)
		h.WantNote(saved, media)

		t.Log("into another root directory")
		root := h.Disk + "/other"
		h.mustRestoreNode(NodeConfig{RootDir: root})
		h.WantNote(saved, root+strings.TrimPrefix(h.Dir(db), h.Root))
		h.WantNote(present, db)
	})
}

func TestRejectedNodeRestoreChangesNothing(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		// prepare is called for a stopped node, and a restore that overwrites its claims.
		prepare func(*host, *NodeConfig)
		want    string
	}{
		"a claim has data":    {func(_ *host, cfg *NodeConfig) { cfg.Conflict = claimdata.Reject }, "--keep-volumes"},
		"the node is running": {func(h *host, _ *NodeConfig) { h.Start() }, "stop it first"},
		"an excluded claim is mistyped": {
			func(_ *host, cfg *NodeConfig) { cfg.Exclude = []string{"shop/bd"} }, "the backup lacks claim shop/bd",
		},
		"the operator declines an erasure": {func(h *host, cfg *NodeConfig) {
			h.disableTrash()
			cfg.Confirm = decline
		}, errDeclined.Error()},
		"the file is truncated": {func(h *host, _ *NodeConfig) {
			info, err := os.Stat(h.source.File)
			testkit.Must(h.T, err)
			testkit.Must(h.T, os.Truncate(h.source.File, info.Size()-4))
		}, archive.ErrDamaged.Error()},
		"the stream is truncated": {func(h *host, _ *NodeConfig) { h.stream(4) }, archive.ErrDamaged.Error()},
		"the store is of a later release": {func(h *host, _ *NodeConfig) {
			index, err := archive.ReadIndex(h.source)
			testkit.Must(h.T, err)
			index.StoreFormat = etcdstore.Format + 1
			testkit.Must(h.T, os.WriteFile(h.source.File, backuptest.Archive(h.T, index, nil), 0o600))
		}, "restore it with that version"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.backUpToFile()
			h.WriteNote(present, db, media)
			testkit.WriteFile(t, h.ManifestDir()+"/web.yaml", present)
			h.Stop()
			cfg := NodeConfig{Conflict: claimdata.Overwrite}
			test.prepare(h, &cfg)
			volumes := backuptest.ReadTree(t, h.VolumesDir())

			_, err := h.restoreNode(t.Context(), cfg)
			if diff := cmp.Diff(backuptest.ReadTree(t, h.VolumesDir()), volumes); diff != "" {
				t.Errorf("the volumes have changed (-got +want):\n%s", diff)
			}
			if h.manifest() != present {
				t.Error("the manifests have changed")
			}
			h.wantUnfinished(false)
			backuphost.WantError(t, err, test.want)
		})
	}
}

func (h *host) manifest() string {
	h.T.Helper()
	data, err := os.ReadFile(h.ManifestDir() + "/web.yaml")
	testkit.Must(h.T, err)
	return string(data)
}

func TestNodeRestoreInterruptedAtEveryStep(t *testing.T) {
	h := newHost(t)
	testkit.WriteFile(t, h.ManifestDir()+"/web.yaml", saved)
	h.backUpToFile()
	h.Stop()
	restore := func(ctx context.Context) error {
		h.WriteNote(present, db, media)
		testkit.WriteFile(t, h.ManifestDir()+"/web.yaml", present)
		_, err := h.restoreNode(ctx, NodeConfig{Conflict: claimdata.Overwrite})
		return err
	}
	h.interruptAtEveryStep(restore, func(err error) {
		want := saved
		if err != nil {
			want = present
		}
		h.WantNote(want, db, media)
		if got := h.manifest(); got != want {
			t.Errorf("the restore has returned %v, and the manifest is %q", err, got)
		}
		h.wantUnfinished(false)
	})
}

// A kill at that moment leaves the volumes of the backup with the present store.
func TestNodeRestoreIsUnfinishedUntilTheStateIsReplaced(t *testing.T) {
	h := newHost(t)
	h.backUpToFile()
	h.Stop()
	h.steps.OnStep = func(text string) {
		if strings.HasPrefix(text, "replacing the contents") && len(unfinished.Problems(h.Root)) == 0 {
			t.Error("nothing records that the volumes are replaced")
		}
	}
	h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
	h.steps.Want("replacing the contents")
	h.wantUnfinished(false)
}

// The disk has room for the new data of one claim at a time, so the first is replaced before the second is read.
func TestNodeRestoreOnAFullDiskVerifiesFirst(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		backUp func(*host)
		want   string
	}{
		"a stream": {func(h *host) {
			h.backUpToFile()
			h.stream(4)
		}, errMustVerify.Error()},
		"a damaged repository": {func(h *host) {
			h.backUpToRepository()
			h.FailRestic("dump*/media | restore*/media", 1, "Fatal: ciphertext verification failed")
		}, "ciphertext verification failed"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.WriteBulk(db, 2<<20)
			h.WriteBulk(media, 2<<20)
			pool := h.movePoolToOwnDisk()
			test.backUp(h)
			h.WriteNote(present, db, media)
			h.Stop()
			h.LeaveFree(pool, 3<<20)

			_, err := h.restoreNode(t.Context(), NodeConfig{Conflict: claimdata.Overwrite, Confirm: accept})
			h.WantNote(present, db, media)
			backuphost.WantError(t, err, test.want)
		})
	}
}

// movePoolToOwnDisk returns the mount point of that disk.
func (h *host) movePoolToOwnDisk() string {
	h.T.Helper()
	pool := h.VolumesDir()
	testkit.Must(h.T, os.Rename(pool, pool+".moved"))
	disktest.Tmpfs(h.T, pool)
	disktest.Run(h.T, "cp", "-a", pool+".moved/.", pool)
	return pool
}

func TestLostHostGetsItsKeyAndImages(t *testing.T) {
	h := newHost(t)
	keyFile := h.Disk + "/key"
	testkit.Must(t, keyring.Create(keyFile))
	testkit.Must(t, keyring.WriteSettings(h.Path("state"), keyring.Settings{KeyFile: keyFile}))
	lost, err := keyring.Load(keyFile)
	testkit.Must(t, err)
	h.LoadImages("app:1")
	// The connection to the runtime times out on a host that stalls for a second.
	testkit.Eventually(t, "the images are backed up", func() error {
		h.backUpToRepository()
		return h.Failures()
	})
	h.Stop()

	// The new host has the password in another place, and a key of its own, which its other backups need.
	password := h.Settings.Backups.PasswordFile
	h.Settings.Backups.PasswordFile += ".copy"
	testkit.Must(t, os.Rename(password, h.Settings.Backups.PasswordFile))
	testkit.Must(t, os.Remove(keyFile))
	in := &instance.Instance{Root: h.Disk + "/new"}
	testkit.Must(t, os.Mkdir(in.Root, 0o755))
	testkit.Must(t, keyring.Create(archive.KeyFileOf(in.Root)))
	own, err := keyring.Load(archive.KeyFileOf(in.Root))
	testkit.Must(t, err)

	h.mustRestoreNode(NodeConfig{RootDir: in.Root})
	keys, err := keyring.Load(archive.KeyFileOf(in.Root))
	testkit.Must(t, err)
	if ids := keys.IDs(); !slices.Contains(ids, lost.Active()) || !slices.Contains(ids, own.Active()) {
		t.Errorf("got the keys %v, want %v and %v", ids, lost.Active(), own.Active())
	}
	if images, err := os.ReadFile(in.Path(instance.RestoredImages)); string(images) != "app:1" {
		t.Errorf("got the images %q, %v", images, err)
	}
	if cfg, err := nodeconfig.LoadSaved(in); err != nil || cfg.Backups.PasswordFile != h.Settings.Backups.PasswordFile {
		t.Errorf("got %+v, %v; want the password file that the restore was given", cfg.Backups, err)
	}
}

func TestEmptyStore(t *testing.T) {
	h := newHost(t)
	_, err := EmptyStore(h.Instance)
	backuphost.WantError(t, err, "stop it first")

	h.Stop()
	aside, err := EmptyStore(h.Instance)
	testkit.Must(t, err)
	if exists(h.Path("etcd")) || !exists(etcdstore.DatabaseFile(aside)) {
		t.Errorf("the store was not moved to %s", aside)
	}
	h.WantNote(saved, db, media)
}
