// Package upload performs one run of the scheduled backup, in a process of its own.
//
// A run stores each volume and the images as a restic snapshot (volumes.go, images.go), and makes those
// restorable by storing the node's state with an index that names them (commit.go). Afterwards it checks the
// repository and applies the retention, if that is due (maintain.go, check.go).
package upload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/prerequisite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// The bounds of how long a stored part waits for others, with which it can share a commit.
const (
	minCommitDelay = 10 * time.Second
	maxCommitDelay = time.Minute
)

// Config configures one run of the scheduled backup.
type Config struct {
	Instance *instance.Instance
	// Scheduled indicates that the agent has started the run, and not an operator.
	Scheduled bool
	// Check verifies the repository even if that is not due.
	Check bool
	// Repair first removes damaged data from the repository, so that the run stores it again.
	Repair    bool
	UsedFiles nodestate.UsedFiles
	Progress  claimdata.Progress
}

// Result is the result of Run.
type Result struct {
	Status  offsite.Status
	Omitted []claimdata.Omission
	// Sent is the number of bytes that were added to the repository.
	Sent int64
	// Checked indicates that the run has checked the repository.
	Checked bool
	// Prerequisites is set if the operator has not yet been shown this list.
	Prerequisites []prerequisite.Item
	// HasEnvironment indicates that a restore needs an environment file.
	HasEnvironment bool
}

// Run backs the node up to its repository, applies the retention, and checks the repository if that
// is due. It returns nil once the node's state is stored: the status of the result names what is missing.
//
// Runs may overlap, so that a slow upload delays only its own application. A scheduled run passes over the
// volumes that another run is storing, and an operator's run waits for them.
func Run(ctx context.Context, cfg Config) (Result, error) {
	if _, running := cfg.Instance.Running(); cfg.Scheduled && !running {
		return Result{}, errors.New("the agent has exited")
	}
	u := &job{Config: cfg, started: time.Now(), indexes: map[string]archive.Index{}}
	err := nodeaccess.With(cfg.Instance, func(a nodeaccess.Access) error {
		u.Access = a
		u.YieldsToCommands = true
		return u.run(ctx)
	})
	u.done.Sent = u.sent.Load()
	return u.done, err
}

// A job is one call of Run. For the duration of storeAll it has two goroutines: one stores the parts,
// and alone reports progress, and the other commits them.
type job struct {
	Config
	nodeaccess.Access

	started time.Time
	restic  *restic.Client
	// workDir contains the files that outlast the run, and tmpDir the run's temporary files.
	workDir string
	tmpDir  string
	// catalog is the content of the repository when it was last listed.
	catalog atomic.Pointer[catalog.Catalog]
	sent    atomic.Int64
	// hasDrafts indicates that the run has stored a [claimdata.Draft], which the retention removes.
	hasDrafts atomic.Bool

	// The goroutine that stores owns these fields.

	// store summarizes the node's store at the start of the run.
	store   storefile.Contents
	samples []sample
	// isDamaged indicates that earlier restic snapshots may lack data.
	isDamaged bool
	// hasPassedOver indicates that the run has left some parts to another run.
	hasPassedOver bool

	// The goroutine that commits owns these fields.

	// indexes caches the indexes of runs, by the ID of the run's restic snapshot.
	indexes map[string]archive.Index
	// errStatus is why done.Status is not recorded.
	errStatus error
	done      Result
}

func (u *job) run(ctx context.Context) error {
	if !u.Settings.Backups.IsSet() {
		return repository.ErrNone
	}
	defer func() {
		// A full disk must not fail a backup to another disk.
		if u.errStatus != nil && ctx.Err() == nil {
			u.Progress.Step(fmt.Sprintf("Warning: cannot record the result: %v", u.errStatus))
		}
	}()

	if err := u.backUp(ctx); err != nil {
		if ctx.Err() == nil {
			u.updateStatus(ctx, func(s *offsite.Status) { s.Failure = repository.FailureOf(err, u.Node) })
		}
		return err
	}

	u.updateStatus(ctx, func(s *offsite.Status) {
		s.Failure = offsite.Failure{}
		// A run that began later may have ended first.
		if s.Succeeded.Before(u.started) || s.Succeeded.After(time.Now()) {
			s.Succeeded = u.started
		}
		if needed := prerequisite.All(u.Settings); !u.Scheduled && s.Advice != fmt.Sprint(needed) {
			s.Advice = fmt.Sprint(needed)
			u.done.Prerequisites = needed
			u.done.HasEnvironment = u.Settings.Backups.EnvironmentFile != ""
		}
	})
	return u.maintain(ctx)
}

// status returns the present status, which other runs may have changed.
func (u *job) status() offsite.Status {
	if u.errStatus == nil {
		u.done.Status = offsite.LoadStatus(u.Node, u.Settings.Backups.Repository)
	}
	return u.done.Status
}

func (u *job) updateStatus(ctx context.Context, change func(*offsite.Status)) {
	u.errStatus = nodeaccess.WithLock(ctx, u.Node, nodeaccess.StatusLock, func() error {
		status := u.status()
		if status.Since.IsZero() || status.Since.After(u.started) {
			status.Since = u.started
		}
		change(&status)
		u.done.Status = status
		return status.Save(u.Node)
	})
}

// withRunLock runs use with the lock of [nodeaccess.AwaitRunLock].
func (u *job) withRunLock(ctx context.Context, how int, use func(context.Context) error) error {
	lock, err := nodeaccess.AwaitRunLock(ctx, u.Node, how, func() { u.Progress.Step("waiting for the backup that is in progress") })
	if err != nil {
		return err
	}
	err = use(ctx)
	return errors.Join(err, lock.Close())
}

// backUp opens the repository and stores everything. If the storage is full, it makes room and tries once more.
func (u *job) backUp(ctx context.Context) error {
	if exists(u.Node.Path(instance.UnfinishedRestore)) {
		return errors.New("a restore of the node is unfinished, so its data may be a mixture: repeat the restore")
	}
	if err := u.CheckManifestDir(ctx); err != nil {
		return err
	}
	if dir := u.Settings.Backups.Dir(); dir != "" {
		if err := u.Gate.Disks.CheckResponds(ctx, dir); err != nil {
			return fmt.Errorf("open the repository: %w", err)
		}
	}
	if err := u.prepare(); err != nil {
		return err
	}
	if u.Repair {
		if err := u.withRunLock(ctx, unix.LOCK_EX, u.repair); err != nil {
			return fmt.Errorf("repair the repository: %w", err)
		}
	}

	errStore := u.withRunLock(ctx, unix.LOCK_SH, u.storeAll)
	if !errors.Is(errStore, restic.ErrFull) || u.store.UID == "" || !u.mayRemove(ctx) {
		return errStore
	}
	if err := u.withRunLock(ctx, unix.LOCK_EX, u.makeRoom); err != nil {
		return fmt.Errorf("%w; remove expired backups: %w", errStore, err)
	}
	return u.withRunLock(ctx, unix.LOCK_SH, u.storeAll)
}

// storeAll stores the volumes and the images, and commits them: at the end, and in between if the run is long.
func (u *job) storeAll(ctx context.Context) error {
	if err := u.openRepository(ctx); err != nil {
		return err
	}
	u.isDamaged = u.Repair || u.status().Check.Failure != offsite.Failure{}

	batches := make(chan batch)
	var errStore error
	go func() {
		defer close(batches)
		errStore = u.storeParts(ctx, batches)
	}()
	pending := u.commitPeriodically(ctx, batches)
	defer pending.release()

	if errStore != nil {
		if errors.Is(errStore, restic.ErrFull) && len(pending.outcomes) > 0 {
			_ = u.commit(ctx, pending.outcomes) // The applications that did fit may still get their backup.
		}
		return errStore
	}
	u.Progress.Detail("uploading the node's state")
	return u.commit(ctx, pending.outcomes)
}

// commitPeriodically commits batches until the channel is closed, and returns what is not committed yet.
func (u *job) commitPeriodically(ctx context.Context, batches <-chan batch) (pending batch) {
	interval := maxCommitDelay
	if schedule, err := u.Settings.Backups.Times(); err == nil {
		interval = min(interval, max(offsite.Period(schedule)/2, minCommitDelay))
	}
	var due <-chan time.Time
	for {
		if due == nil && len(pending.outcomes) > 0 {
			due = time.After(interval)
		}
		select {
		case b, ok := <-batches:
			if !ok {
				return pending
			}
			pending.outcomes = append(pending.outcomes, b.outcomes...)
			pending.locks = append(pending.locks, b.locks...)
		case <-due:
			due = nil
			// After a failure the batch stays pending, and the last commit reports the error if it persists.
			if u.commit(ctx, pending.outcomes) == nil {
				pending.release()
				pending = batch{}
			}
		}
	}
}

// prepare chooses the directories of the run, and configures restic.
func (u *job) prepare() (err error) {
	u.workDir = u.Node.BackupsDir()
	u.tmpDir = u.TempDir()
	cfg := restic.Config{
		NodeID:        u.Node.ID,
		SeenLocksFile: filepath.Join(u.workDir, "locks.json"),
		TempDir:       u.tmpDir,
		UploadLimit:   u.Settings.Backups.BytesPerSecond(),
		SaveMemory:    true,
		LowPriority:   u.Scheduled,
	}

	isDiskFull := u.tmpDir != u.Node.Root // TempDir avoids the root directory only if its disk is full.
	if !isDiskFull {
		if err := os.MkdirAll(u.workDir, 0o700); err != nil {
			return err
		}
		u.tmpDir = u.workDir
		cfg.TempDir = u.workDir
		cfg.CacheDir = repository.CacheDir(u.Node)
	}
	u.restic, err = repository.NewClient(u.Settings.Backups, cfg)
	return err
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
