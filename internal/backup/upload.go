package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// UploadConfig configures one run of the scheduled backup.
type UploadConfig struct {
	Instance *instance.Instance
	// Scheduled indicates that the agent has started the run, and not an operator.
	Scheduled bool
	// Check verifies the repository even if that is not due.
	Check    bool
	Progress claimdata.Progress
}

// Uploaded is the result of Upload.
type Uploaded struct {
	Status  offsite.Status
	Omitted []claimdata.Omission
	// Sent is the number of bytes that were added to the repository.
	Sent int64
	// PasswordFile and EnvironmentFile are needed for a restore, and are not in the repository.
	PasswordFile    string
	EnvironmentFile string
	// IsFirst indicates that the operator has not run a backup to this repository before.
	IsFirst bool
}

// Upload backs the node up to its repository, applies the retention, and checks the repository if that
// is due. It returns nil once the node's state is stored: the status of the result names what is missing.
func Upload(ctx context.Context, cfg UploadConfig) (done Uploaded, err error) {
	in := cfg.Instance
	_, running := in.Running()
	if cfg.Scheduled && !running {
		return done, errors.New("the agent has exited")
	}

	onWait := func() { cfg.Progress.Step("waiting for the backup that is in progress") }
	lock, err := awaitLock(ctx, in, runLock, unix.LOCK_EX, onWait)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	u := &upload{UploadConfig: cfg, started: time.Now()}
	err = withNode(in, func(a access) error {
		u.access = a
		u.yieldsToCommands = true
		return u.run(ctx)
	})
	return u.done, err
}

// An upload is one call of Upload.
type upload struct {
	UploadConfig
	access

	started time.Time
	restic  *restic.Client
	// catalog is the content of the repository as of the start of the run, until maintain reads it again.
	catalog *catalog.Catalog
	// workDir contains the files that outlast the run, and tmpDir the run's temporary files.
	workDir string
	tmpDir  string

	state *state
	// parts has the result for each claim, host directory and so on, for the status.
	parts []offsite.Part
	// indexes caches the indexes of earlier runs, by the ID of the run's snapshot.
	indexes map[string]Index
	// hasDrafts indicates that the run has stored a draft (see [claimdata.Draft]), which the retention
	// removes.
	hasDrafts bool
	done      Uploaded
}

func (u *upload) run(ctx context.Context) error {
	settings := u.config.Backups
	if !settings.IsSet() {
		return ErrNoRepository
	}
	u.done.PasswordFile = settings.PasswordFile
	u.done.EnvironmentFile = settings.EnvironmentFile
	status := &u.done.Status
	*status = offsite.LoadStatus(u.in, settings.Repository)
	if status.Since.IsZero() || status.Since.After(u.started) {
		status.Since = u.started
	}

	if err := u.storeAll(ctx); err != nil {
		if ctx.Err() == nil {
			status.Failure = FailureOf(err, u.in)
			u.saveStatus()
		}
		return err
	}

	status.Succeeded = u.started
	status.Failure = offsite.Failure{}
	status.Parts = u.parts
	u.done.IsFirst = !u.Scheduled && !status.Advised
	status.Advised = status.Advised || u.done.IsFirst
	u.saveStatus()

	u.maintain(ctx)
	u.saveStatus()
	return context.Cause(ctx)
}

// saveStatus records the status. It only warns of a failure, because a full disk must not fail a backup to
// another disk.
func (u *upload) saveStatus() {
	if err := u.done.Status.Save(u.in); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: cannot record the result: %v", err))
	}
}

// storeAll stores the volumes and the images, and last the state that names their snapshots.
func (u *upload) storeAll(ctx context.Context) error {
	if exists(u.in.Path(instance.UnfinishedRestore)) {
		return errors.New("a restore of the node is unfinished, so its data may be a mixture: repeat the restore")
	}
	if err := u.prepare(); err != nil {
		return err
	}
	if err := u.openRepository(ctx); err != nil {
		return err
	}
	// A run that was killed may have left a lock that would block this run.
	if err := u.restic.RemoveStaleLocks(ctx); err != nil {
		return err
	}

	u.Progress.Step("copying the store")
	reserved := reserve{trash: u.gate.TrashReserve(u.tmpDir)}
	return u.withStoreCopy(ctx, u.tmpDir, reserved, func(store string) (err error) {
		u.state, err = readState(u.in, u.gate, store, stateOptions{})
		if err != nil {
			return err
		}
		u.addKey()
		return u.state.withContent(u.tmpDir, reserved, func(content io.Reader) error {
			if err := u.storeVolumes(ctx); err != nil {
				return err
			}
			if err := u.storeImages(ctx); err != nil {
				return err
			}
			return u.storeState(ctx, content, reserved)
		})
	})
}

// prepare chooses the directories of the run, and configures restic.
func (u *upload) prepare() (err error) {
	u.workDir = u.in.BackupsDir()
	u.tmpDir = u.tempDir()
	cfg := restic.Config{
		NodeID:        u.in.ID,
		SeenLocksFile: filepath.Join(u.workDir, "locks.json"),
		TempDir:       u.tmpDir,
		UploadLimit:   u.config.Backups.BytesPerSecond(),
		SaveMemory:    true,
		LowPriority:   u.Scheduled,
	}

	isDiskFull := u.tmpDir != u.in.Root // tempDir avoids the root directory only if its disk is full.
	if !isDiskFull {
		if err := os.MkdirAll(u.workDir, 0o700); err != nil {
			return err
		}
		u.tmpDir = u.workDir
		cfg.TempDir = u.workDir
		cfg.CacheDir = cacheDir(u.in)
	}
	u.restic, err = newRestic(u.config.Backups, cfg)
	return err
}

// addKey adds the key of the encrypted Secrets to the state. The repository's password protects it.
func (u *upload) addKey() {
	settings, err := keyring.ReadSettings(u.in.Path("state"))
	if err == nil && settings.KeyFile == "" {
		return
	}
	if err == nil {
		_, err = keyring.Load(settings.KeyFile)
	}
	if err != nil {
		const name = "the key of the encrypted Secrets"
		u.state.omit("", name+": "+err.Error())
		u.parts = append(u.parts, offsite.Part{Name: name, Failure: FailureOf(err, u.in)})
		return
	}
	u.state.files = append(u.state.files, stateFile{name: instance.KeyFile, path: settings.KeyFile})
}

// storeState completes the run. Its archive is neither compressed nor encrypted, so that restic can
// deduplicate it.
func (u *upload) storeState(ctx context.Context, content io.Reader, reserved reserve) (err error) {
	u.Progress.Step("uploading the node's state")
	file, err := newTempFile(u.tmpDir, reserved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.remove()) }()

	index := u.state.index
	index.Version = stateVersion
	archive := tar.NewWriter(file.writer())
	if err := writeState(archive, index, content); err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}

	run := catalog.Run{Node: u.in.ID, Store: string(index.StoreUID), Number: 1}
	if earlier := u.catalog.Runs(u.in.ID); len(earlier) > 0 {
		run.Number = earlier[0].Number + 1
	}
	for _, p := range index.Parts {
		run.Parts = append(run.Parts, catalog.Part{Snapshot: p.Snapshot, Name: p.Name, Identity: p.Identity, Origin: p.Origin})
	}
	_, err = u.backup(ctx, restic.Backup{Path: catalog.StatePath, File: file.File, Tags: run.AllTags()})
	u.done.Omitted = index.Omitted
	return err
}

// addPart makes a snapshot part of the run.
func (u *upload) addPart(p Part, failure offsite.Failure) {
	if p.Snapshot != "" {
		u.state.index.Parts = append(u.state.index.Parts, p)
	}
	status := offsite.Part{Name: p.Name, Time: p.Time, Failure: failure}
	if p.Name != catalog.ImagesName {
		status.UID = p.Identity
	}
	u.parts = append(u.parts, status)
}

// earlierPart returns a part of an earlier run.
func (u *upload) earlierPart(ctx context.Context, run catalog.Run, name string) (Part, error) {
	index, ok := u.indexes[run.ID]
	if !ok {
		err := withState(ctx, u.restic, run, u.tmpDir, func(source Source) (err error) {
			index, err = ReadIndex(source)
			return err
		})
		if err != nil {
			return Part{}, err
		}
		if u.indexes == nil {
			u.indexes = map[string]Index{}
		}
		u.indexes[run.ID] = index
	}
	i := slices.IndexFunc(index.Parts, func(p Part) bool { return p.Name == name })
	if i < 0 {
		return Part{}, fmt.Errorf("%w: its index lacks %s", ErrDamaged, name)
	}
	return index.Parts[i], nil
}

// isRepositoryFailure reports whether an error would recur for everything else that the run stores.
func isRepositoryFailure(err error) bool {
	_, isRestic := errors.AsType[*restic.Error](err)
	return isRestic && !errors.Is(err, restic.ErrFile)
}
