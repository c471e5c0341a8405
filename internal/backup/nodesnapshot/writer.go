package nodesnapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	// startDelay is the time before the first snapshot. It spares the boot, and nodes that live only for
	// minutes.
	startDelay = 10 * time.Minute
	// retryInterval is the time between attempts after a failure.
	retryInterval = 10 * time.Minute
	// hangTimeout is how long an attempt may take before it is reported.
	hangTimeout = 30 * time.Minute
)

// WriterConfig configures a Snapshotter. All fields are required.
type WriterConfig struct {
	Instance *instance.Instance
	Settings nodeconfig.Snapshots
	// Store writes a copy of the running store.
	Store     func(io.Writer) error
	Gate      *claimdata.Gate
	UsedFiles nodestate.UsedFiles
	Log       *slog.Logger
}

// A Writer writes a node's periodic snapshots and removes the expired snapshots. Its methods are
// safe for concurrent use.
type Writer struct {
	cfg WriterConfig
	dir string

	store struct {
		// The mutex is locked while the store is copied.
		sync.Mutex
		// closed indicates that Run has returned, so the store may be gone.
		closed bool
	}

	mu sync.Mutex // guards the fields below
	// pendingSince is the start of the first attempt since the last success, or zero if there is none.
	pendingSince time.Time
	// err is the result of the last attempt.
	err error
}

// NewWriter returns a Snapshotter. Call Run to start it.
func NewWriter(cfg WriterConfig) *Writer {
	return &Writer{cfg: cfg, dir: cfg.Settings.Path(cfg.Instance)}
}

// Run writes snapshots until ctx is done. It then waits for a copy of the store, but abandons the
// rest of an attempt, because the directory may be on a network filesystem that hangs.
func (s *Writer) Run(ctx context.Context) error {
	period := s.cfg.Settings.Period()
	if period == 0 {
		<-ctx.Done()
		return nil
	}

	delay := min(period, startDelay)
	for retry.Sleep(ctx, delay) {
		// An error means that ctx is done, which ends the loop.
		delay, _ = fscall.Await(ctx, func() (time.Duration, error) { return s.attempt(ctx), nil })
	}

	s.store.Lock()
	defer s.store.Unlock()
	s.store.closed = true
	return nil
}

func (s *Writer) copyStore(w io.Writer) error {
	s.store.Lock()
	defer s.store.Unlock()
	if s.store.closed {
		return errors.New("the agent is stopping")
	}
	return s.cfg.Store(w)
}

// attempt runs sync, records its result, and returns the delay before the next attempt.
func (s *Writer) attempt(ctx context.Context) time.Duration {
	s.mu.Lock()
	if s.pendingSince.IsZero() {
		s.pendingSince = time.Now()
	}
	s.mu.Unlock()

	delay, err := s.sync(ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.err == nil {
		s.cfg.Log.Warn("cannot write a snapshot; will retry", "dir", s.dir, "err", err)
	}
	s.err = err
	if err != nil {
		return min(s.cfg.Settings.Period(), retryInterval)
	}
	s.pendingSince = time.Time{}
	return delay
}

// sync writes a snapshot if one is due and something has changed, and returns the time until the
// next is due.
func (s *Writer) sync(ctx context.Context) (time.Duration, error) {
	id := s.cfg.Instance.ID
	period := s.cfg.Settings.Period()
	if err := s.cfg.Gate.Disks.CheckDestination(s.dir); err != nil {
		return 0, err
	}
	all, err := listSnapshots(s.cfg.Instance, s.dir)
	if err != nil {
		return 0, err
	}

	last, found := newest(all, id)
	age := time.Since(last.Created)
	// A snapshot from the future says nothing about its age: the clock was set back.
	isRecent := found && age >= 0 && age < period
	if isRecent {
		return period - age, nil
	}

	sequence := 1
	if len(all) > 0 && all[0].ID == id {
		sequence = all[0].Sequence + 1
	}
	if err := s.Write(ctx, sequence, last.Digest); err != nil {
		return 0, err
	}
	return period, s.removeExpired()
}

// Write writes a snapshot, unless the digest of the node's state equals lastDigest.
func (s *Writer) Write(ctx context.Context, sequence int, lastDigest string) (err error) {
	in := s.cfg.Instance
	gate := s.cfg.Gate
	// The store cannot grow while it is being copied, so the copy must not depend on another disk.
	store, err := tempfile.New(in.Root, tempfile.ReserveFor(in.Root, in.Root, gate))
	if err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, store.Remove()) }()
	if err := s.copyStore(store.Writer()); err != nil {
		return err
	}

	settings, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	node := nodeaccess.Access{Node: in, Running: true, Settings: settings, Gate: gate}
	state, err := nodestate.Read(ctx, node, store.Name(), nodestate.Options{UsedFiles: s.cfg.UsedFiles, OmitGit: true})
	if err != nil {
		return err
	}
	entries, err := state.CopyFiles(io.Discard)
	if err != nil {
		return err
	}
	if state.Digest(entries) == lastDigest {
		return nil
	}

	// Only the directory itself is created, because a missing parent is most likely a disk that is not
	// mounted.
	if err := os.Mkdir(s.dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	reserved := tempfile.ReserveFor(s.dir, in.Root, gate)
	file, err := tempfile.New(s.dir, reserved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Remove()) }()

	state.Index.Sequence = sequence
	state.OmitVolumes("snapshots contain no volumes")
	err = state.WithContent(s.dir, reserved, func(content io.Reader) error {
		return archive.Seal(in, file.Writer(), func(w io.Writer) error { return archive.Write(w, state.Index, content) })
	})
	if err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}

	name := snapshotPrefix + in.ID + "-" + state.Index.Created.Format(archive.TimeLayout) + snapshotSuffix
	path := filepath.Join(s.dir, name)
	if err := file.Commit(path); err != nil {
		return err
	}
	s.cfg.Log.Info("wrote a snapshot", "file", path)
	return nil
}

// removeExpired removes the snapshots that newer snapshots supersede. It reads the directory again, so
// that a new snapshot counts only once it has been verified.
func (s *Writer) removeExpired() error {
	all, err := listSnapshots(s.cfg.Instance, s.dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, old := range expired(all, s.cfg.Instance.ID, s.cfg.Settings.Count()) {
		errs = append(errs, os.Remove(old.Path))
	}
	return errors.Join(errs...)
}

// Problems reports a snapshot that is overdue. It does no I/O.
func (s *Writer) Problems() []health.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	problem := health.Problem{
		Code:     health.SnapshotOverdue,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Since:    s.pendingSince,
		Hint:     shellword.Remedyf("check that %s is mounted, writable and has free space, or set snapshots.dir to another directory", s.dir),
	}
	switch {
	case errors.Is(s.err, etcdstore.ErrDamaged):
		problem.Message = "a snapshot is overdue: " + s.err.Error()
		problem.Hint = `check the kernel log for disk errors; the earlier snapshots are retained, and "holdfast snapshots" lists them`
	case s.err != nil:
		problem.Message = "a snapshot is overdue: " + strings.ReplaceAll(s.err.Error(), "\n", "; ")
	case !s.pendingSince.IsZero() && time.Since(s.pendingSince) > hangTimeout:
		problem.Message = "a snapshot is overdue: " + s.dir + " does not respond"
	default:
		return nil
	}
	return []health.Problem{problem}
}
