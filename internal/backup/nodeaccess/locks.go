package nodeaccess

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// The lock files in the node's run directory.
const (
	// runLock is shared by the runs that are storing data. The maintenance of the repository locks it exclusively.
	runLock = "backup.lock"
	// CommitLock is locked while a run creates the repository, or adds a state to it.
	CommitLock = "backup-commit.lock"
	// StatusLock is locked while a run changes the recorded status.
	StatusLock = "backup-status.lock"
	// claimsLock makes a scheduled backup and the operator's commands take turns. The agent rejects a second
	// request for a claim, so either could otherwise make the other fail. Commands share the lock for as long
	// as they use claims, and a scheduled backup locks it exclusively for each freeze.
	claimsLock = "claims.lock"
)

// PartLock names the file that is locked from the reading of a volume or the images until their commit.
func PartLock(id string) string { return "backup-part-" + id + ".lock" }

// IsBackingUp reports whether any process, scheduled or not, is running a backup to the repository.
func IsBackingUp(ctx context.Context, in *instance.Instance) bool {
	lock, err := AwaitLock(ctx, in, runLock, unix.LOCK_EX, nil)
	if err != nil {
		return errors.Is(err, filelock.ErrLocked)
	}
	_ = lock.Close() // Nothing is written to it.
	return false
}

// WithLock runs use while one of the lock files is locked exclusively.
func WithLock(ctx context.Context, in *instance.Instance, name string, use func() error) error {
	lock, err := AwaitLock(ctx, in, name, unix.LOCK_EX, func() {})
	if err != nil {
		return err
	}
	err = use()
	return errors.Join(err, lock.Close())
}

// AwaitRunLock takes the lock of the runs: with unix.LOCK_SH to store data, or with unix.LOCK_EX to maintain the
// repository. It calls onWait once if it has to wait.
func AwaitRunLock(ctx context.Context, in *instance.Instance, how int, onWait func()) (filelock.Lock, error) {
	return awaitInTurn(ctx, in.Run(runLock), how, onWait)
}

// maxTurn is how long a caller that waits for the lock of the runs delays later callers.
const maxTurn = 2 * time.Minute

// awaitInTurn is like await, but callers that come later wait behind this one. With flock(2) alone, shared locks
// that overlap would starve an exclusive one. After maxTurn they may pass, because the lock's holder may be an
// upload that takes days.
func awaitInTurn(ctx context.Context, path string, how int, onWait func()) (filelock.Lock, error) {
	onWait = sync.OnceFunc(onWait)
	turn, err := await(ctx, path+".turn", unix.LOCK_EX, onWait)
	if err != nil {
		return filelock.Lock{}, err
	}

	turnCtx, cancel := context.WithTimeout(ctx, maxTurn)
	defer cancel()
	lock, err := await(turnCtx, path, how, onWait)
	_ = turn.Close() // Nothing is written to it.
	if errors.Is(err, context.DeadlineExceeded) {
		return await(ctx, path, how, onWait)
	}
	return lock, err
}

// AwaitLock locks one of the lock files, with unix.LOCK_SH or unix.LOCK_EX. It calls onWait once if it has
// to wait. If onWait is nil, it returns [filelock.ErrLocked] instead.
func AwaitLock(ctx context.Context, in *instance.Instance, name string, how int, onWait func()) (filelock.Lock, error) {
	return await(ctx, in.Run(name), how, onWait)
}

func await(ctx context.Context, path string, how int, onWait func()) (filelock.Lock, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return filelock.Lock{}, err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return filelock.Lock{}, err
	}
	for attempt := 0; ; attempt++ {
		err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
		if err == nil {
			return filelock.Lock{File: f}, nil
		}
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return filelock.Lock{}, errors.Join(os.NewSyscallError("flock", err), f.Close())
		}
		if onWait == nil {
			return filelock.Lock{}, errors.Join(filelock.ErrLocked, f.Close())
		}
		if attempt == 0 {
			onWait()
		}
		if !retry.Sleep(ctx, 100*time.Millisecond) {
			return filelock.Lock{}, errors.Join(context.Cause(ctx), f.Close())
		}
	}
}

// A yieldingAgent is how a scheduled backup reaches the agent. It freezes pods only while no command of
// the operator uses claims.
type yieldingAgent struct {
	claimdata.Agent
	in       *instance.Instance
	progress claimdata.Progress
}

// awaitCommands waits until no command uses claims. New commands then wait until the returned lock is
// closed.
func (a yieldingAgent) awaitCommands(ctx context.Context) (filelock.Lock, error) {
	return AwaitLock(ctx, a.in, claimsLock, unix.LOCK_EX, func() { a.progress.Step("waiting for another backup, export, import or restore") })
}

func (a yieldingAgent) Freeze(ctx context.Context, r claimdata.FreezeRequest, use func(context.Context, []string) error) error {
	lock, err := a.awaitCommands(ctx)
	if err != nil {
		return err
	}
	err = a.Agent.Freeze(ctx, r, use)
	return errors.Join(err, lock.Close())
}
