package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// RestoreConfig says which backup to restore, and where.
type RestoreConfig struct {
	Source
	RootDir     string // default: /var/lib/holdfast
	NewIdentity bool   // choose a new ID and subnet instead of the backup's
	Conflict    Conflict

	Progress claimdata.Progress
}

// Restored is the result of Restore.
type Restored struct {
	Index   Index
	Root    string // the root directory, as an absolute path
	ID      string // the node's ID; "" if its first start will choose one
	Aside   string // where the replaced files were moved; "" if there were none
	Start   Start
	Volumes VolumePlan
}

// ErrIdentityInUse is returned when another node on this host has the backup's identity.
var ErrIdentityInUse = errors.New("another node on this host has this identity")

// Restore restores a backup into a root directory that is empty or whose node is stopped. Existing
// files are untouched until the backup is extracted and verified and the store is built; they are
// then replaced atomically.
func Restore(ctx context.Context, r RestoreConfig) (done Restored, err error) {
	root, release, err := lockRoot(r.RootDir)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, release()) }()
	if r.KeyFile, err = filepath.Abs(cmp.Or(r.KeyFile, keyFileOf(root))); err != nil {
		return done, err
	}
	stage, err := NewStage(root)
	if err != nil {
		return done, err
	}
	if done, err = r.fill(ctx, stage); err != nil {
		return done, errors.Join(err, stage.Discard())
	}
	r.Progress.Step("replacing the contents of " + root)
	now := time.Now()
	aside, err := stage.Commit(slices.Concat([]string{backupInstance, "etcd", backupManifests}, backupDirs), now)
	if _, missing := os.Stat(aside); missing == nil {
		done.Aside = aside
	}
	return done, err
}

// fill assembles the restored state in the stage, and then restores the volumes.
func (r RestoreConfig) fill(ctx context.Context, stage *Stage) (done Restored, err error) {
	r.Progress.Step("reading " + r.File)
	backup, err := r.open()
	if err != nil {
		return done, err
	}
	defer backup.close()
	done.Index, done.Root = backup.Index, stage.root
	if backup.StoreFormat > etcdstore.Format {
		return done, fmt.Errorf("%w: format %d, this binary reads up to %d: restore it with that version, %s",
			etcdstore.ErrNewerFormat, backup.StoreFormat, etcdstore.Format, backup.Holdfast)
	}
	if err := backup.extractFiles(stage.Path()); err != nil {
		return done, err
	}
	if done.ID, err = chooseIdentity(stage, stage.root, r.NewIdentity); err != nil {
		return done, err
	}
	isCopy, err := hasOriginal(done.Index, done.ID, stage.root)
	if err != nil {
		return done, err
	}
	node := &claimdata.Node{Instance: &instance.Instance{Root: stage.root, ID: done.ID}, Progress: r.Progress}
	defer func() { err = errors.Join(err, node.Close()) }()
	if node.Config, done.Start, err = r.stageSettings(stage, done.Index, done.ID, isCopy); err != nil {
		return done, err
	}
	if backup.key != "" {
		done.Start.KeyChange = keyChange(node.Config, r.KeyFile)
	}
	if done.Volumes, err = planVolumes(ctx, node, backup.Volumes, r.Conflict, isCopy); err != nil {
		return done, err
	}
	if err := r.verify(ctx, r.Progress); err != nil {
		return done, err
	}
	if err := r.adapt(stage, backup); err != nil {
		return done, err
	}
	r.Progress.Step("building the store")
	if err := buildStore(ctx, stage); err != nil {
		return done, err
	}
	return done, restoreVolumes(ctx, node, backup, done.Volumes)
}

// adapt changes the extracted files for the root directory that they go to.
func (r RestoreConfig) adapt(stage *Stage, backup *reader) error {
	// Images are not backed up, so the archives must be imported again.
	if err := os.Remove(stage.Path("state", "images.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A restore must not reinstate an administrator's certificate that was revoked since.
	if err := stage.retain("pki/admin.generation"); err != nil {
		return err
	}
	// Nor must a backup from before encryption was turned on turn it off.
	if err := stage.retain("state/encryption.json"); err != nil {
		return err
	}
	// A cluster still uses the volumes that were exported since.
	if err := stage.retain("state/exported.json"); err != nil {
		return err
	}
	if backup.key != "" {
		if err := keyring.WriteSettings(stage.Path("state"), keyring.Settings{KeyFile: r.KeyFile}); err != nil {
			return err
		}
	}
	// Stage the directory even if it is empty, so that it replaces the existing one.
	return os.MkdirAll(stage.Path(backupManifests), 0o755)
}

// EmptyStore moves a stopped node's store aside and returns its new path. The next start creates an
// empty store.
func EmptyStore(in *instance.Instance) (aside string, err error) {
	root, release, err := lockRoot(in.Root)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, release()) }()
	if _, err := os.Stat(in.Path("etcd")); err != nil {
		return "", fmt.Errorf("there is no store to move aside: %w", err)
	}
	return Aside(root, "etcd", time.Now())
}

// lockRoot creates the root directory if needed, locks it, and completes any committed restore that
// was interrupted.
func lockRoot(root string) (abs string, release func() error, err error) {
	if abs, err = filepath.Abs(root); err != nil {
		return "", nil, fmt.Errorf("root directory: %w", err)
	}
	if err := os.MkdirAll(abs, 0o755); err != nil {
		return "", nil, fmt.Errorf("create the root directory: %w", err)
	}
	release, err = (&instance.Instance{Root: abs}).Lock()
	if errors.Is(err, instance.ErrRunning) {
		err = fmt.Errorf("%w: stop it first, with \"holdfast down\"", err)
	}
	if err != nil {
		return "", nil, err
	}
	if err := Finish(abs); err != nil {
		return "", nil, errors.Join(err, release())
	}
	return abs, release, nil
}

// chooseIdentity decides the node's identity, and removes the backup's from the stage if it is not
// used. An existing identity wins, because that node's bridge and containers are named after it.
func chooseIdentity(stage *Stage, root string, newIdentity bool) (id string, err error) {
	saved, err := instance.Open(stage.Path())
	if err != nil {
		return "", err
	}
	here, err := instance.Open(root)
	switch {
	case err == nil:
		return here.ID, os.Remove(stage.Path(backupInstance))
	case !errors.Is(err, instance.ErrNone):
		return "", err
	case newIdentity:
		return "", os.Remove(stage.Path(backupInstance))
	}
	others, err := instance.DefaultRegistry.Others(root)
	if err != nil {
		return "", err
	}
	for _, other := range others {
		if other.ID == saved.ID {
			return "", fmt.Errorf("%w: the one in %s (uninstall that, or restore with --new-identity)", ErrIdentityInUse, other.Root)
		}
	}
	return saved.ID, nil
}

// buildStore converts the staged snapshot into an etcd data directory.
func buildStore(ctx context.Context, stage *Stage) error {
	snapshot := stage.Path(backupStore)
	if err := etcdstore.Restore(ctx, stage.Path("etcd"), snapshot, time.Now(), slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	return os.Remove(snapshot)
}
