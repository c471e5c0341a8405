// Package cleaner wipes a volume and verifies the result.
//
// Nothing is written before the volume is open exclusively and has been identified through that
// descriptor; the built-in methods use no path after that. Devices are written and read back
// without the page cache. Every method may be interrupted at any point and restarted.
//
// A Cleaner is safe for concurrent use. It holds no per-volume state: scheduling, timeouts and
// concurrency are the caller's responsibility.
package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// ErrNotClean is matched by the error for a wipe that completed but failed verification.
var ErrNotClean = errors.New("the volume is not clean")

// The values of Report.Verified.
const (
	VerifiedZero        = "every byte read back as zero"
	VerifiedNoSignature = "no signature left"
	VerifiedEmpty       = "no file left"
	VerifiedExitStatus  = "exit status only"
)

// Config configures a Cleaner.
type Config struct {
	Inventory *diskprobe.Inventory
	// BytesPerSecond limits the combined reads and writes of the built-in methods on all devices.
	// Zero means no limit.
	BytesPerSecond int64
	// Log receives the output of commands, line by line. Nil discards it.
	Log *slog.Logger
}

// A Cleaner wipes volumes.
type Cleaner struct {
	inventory *diskprobe.Inventory
	limiter   *rate.Limiter
	log       *slog.Logger
}

// New returns a Cleaner.
func New(cfg Config) *Cleaner {
	c := &Cleaner{inventory: cfg.Inventory, limiter: rate.NewLimiter(rate.Inf, chunkSize), log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))}
	c.SetBytesPerSecond(cfg.BytesPerSecond)
	return c
}

// SetBytesPerSecond changes Config.BytesPerSecond, also for wipes in progress.
func (c *Cleaner) SetBytesPerSecond(n int64) {
	limit := rate.Inf
	if n > 0 {
		limit = rate.Limit(n)
	}
	c.limiter.SetLimit(limit)
}

// A Request identifies a volume and its cleaning method.
type Request struct {
	Path     string
	Identity diskprobe.Identity     // the expected volume at Path
	Allow    []diskprobe.HazardKind // the hazards that the configuration accepts
	Spec     Spec
	// Confirm, if set, is called by Clean after it has acquired the volume and before the first
	// write, so no other cleaner can invalidate the result. An error aborts the wipe.
	Confirm func(context.Context) error
	// Progress, if set, is called on the caller's goroutine, at most once a second.
	Progress func(Progress)
}

// Progress describes the progress of a wipe.
type Progress struct {
	Step string
	// Done and Total are the step's bytes. Where Total is zero, Done counts files.
	Done, Total int64
}

func (p Progress) String() string {
	switch {
	case p.Total > 0:
		return fmt.Sprintf("%s: %d%%", p.Step, p.Done*100/p.Total)
	case p.Done > 0:
		return fmt.Sprintf("%s: %d so far", p.Step, p.Done)
	}
	return p.Step
}

// A Report is the record of a verified wipe.
type Report struct {
	Method   string // the Method that was executed
	Verified string // what was checked: one of the Verified constants
	Started  time.Time
	Duration time.Duration
	Identity diskprobe.Identity // of the volume afterwards
	Output   string             // the last lines that a command printed
}

// Clean wipes a volume, syncs it and verifies the result. It returns the errors of
// [diskprobe.Inventory.Acquire], ErrNotClean, an I/O error, or a command's exit status and last
// output. It returns soon after ctx is done, unless a system call hangs: no write is in flight
// after it returns.
func (c *Cleaner) Clean(ctx context.Context, req Request) (Report, error) {
	return c.withVolume(ctx, req, (*wipe).clean)
}

// Check returns the error that would prevent Clean from starting. It writes nothing.
func (c *Cleaner) Check(ctx context.Context, req Request) error {
	_, err := c.withVolume(ctx, req, func(*wipe, context.Context) (string, error) { return "", nil })
	return err
}

// Verify verifies a volume on which another process, such as a Job, has executed the Spec.
func (c *Cleaner) Verify(ctx context.Context, req Request) (Report, error) {
	return c.withVolume(ctx, req, (*wipe).verify)
}

// withVolume acquires the volume and calls work, which returns what it verified.
func (c *Cleaner) withVolume(ctx context.Context, req Request, work func(*wipe, context.Context) (string, error)) (Report, error) {
	started := time.Now()
	spec, err := req.Spec.resolve(req.Identity.Kind)
	if err != nil {
		return Report{}, fmt.Errorf("cleaner of %q: %w", req.Path, err)
	}
	w := &wipe{cleaner: c, req: req, spec: spec}
	if w.volume, err = c.inventory.Acquire(ctx, req.Path, req.Identity, req.Allow); err != nil {
		return Report{}, err
	}
	defer func() { w.volume.Release() }() // running a command replaces it
	verified, err := work(w, ctx)
	if err != nil {
		return Report{}, fmt.Errorf("clean %q (%s): %w", req.Path, spec.Method, err)
	}
	return Report{
		Method: string(spec.Method), Verified: verified, Started: started, Duration: time.Since(started),
		Identity: w.volume.Identity, Output: w.output,
	}, nil
}

// A wipe is the state of one call.
type wipe struct {
	cleaner  *Cleaner
	req      Request
	spec     Spec // resolved
	volume   *diskprobe.Volume
	output   string
	reported time.Time
}

func (w *wipe) clean(ctx context.Context) (verified string, err error) {
	if w.req.Confirm != nil {
		if err := w.req.Confirm(ctx); err != nil {
			return "", err
		}
	}
	switch w.spec.Method {
	case Command:
		err = w.command(ctx)
	case Remove:
		err = removeContents(ctx, w.volume.File, func(files int64) { w.progress(Progress{Step: "removing files", Done: files}) })
	default:
		return w.cleanDevice(ctx)
	}
	if err != nil {
		return "", err
	}
	return w.verify(ctx)
}

func (w *wipe) cleanDevice(ctx context.Context) (verified string, err error) {
	d, passes := w.device(), max(w.spec.Passes, 1)
	verified = VerifiedZero
	switch w.spec.Method {
	case Reset:
		verified, err = VerifiedNoSignature, d.reset(ctx)
	case Zero:
		err = d.overwrite(ctx, 0, passes)
	case Random:
		err = d.overwrite(ctx, passes, 1)
	default:
		err = d.discard(ctx)
	}
	if err != nil {
		return "", err
	}
	w.volume.Identity.FilesystemUUID = ""
	w.forgetPartitions()
	if w.spec.Method == Mkfs {
		err = w.mkfs(ctx)
	}
	return verified, err
}

// verify syncs the volume, so that a power loss cannot restore the data, and checks the method's
// postcondition.
func (w *wipe) verify(ctx context.Context) (string, error) {
	if err := w.sync(); err != nil {
		return "", fmt.Errorf("sync: %w", err)
	}
	if m := w.spec.Method; m == Discard || m == Zero || m == Random {
		d := w.device()
		return VerifiedZero, d.verifyZero(ctx, d.whole())
	}
	found, err := w.volume.Content()
	block := w.volume.Identity.Kind == diskprobe.Block
	switch {
	case err != nil:
		return "", err
	case !block && found.Empty:
		return VerifiedEmpty, nil
	case block && len(found.Signatures) == 0:
		return VerifiedNoSignature, nil
	case block && w.spec.Method != Reset:
		return VerifiedExitStatus, nil // it may leave a new filesystem on purpose
	}
	return "", fmt.Errorf("%w: it still holds %s", ErrNotClean, found.Content)
}

func (w *wipe) sync() error {
	if w.volume.Identity.Kind == diskprobe.Block {
		return w.volume.File.Sync()
	}
	return unix.Syncfs(int(w.volume.File.Fd()))
}

// forgetPartitions makes the kernel drop the partitions that a tenant created. The ioctl fails on
// devices that do not support partitions, and no data depends on it.
func (w *wipe) forgetPartitions() { _ = unix.IoctlSetInt(int(w.volume.File.Fd()), unix.BLKRRPART, 0) }

func (w *wipe) device() *device {
	return newDevice(blockFile{w.volume.File}, w.volume.Identity.Size, w.cleaner.limiter, w.progress)
}

func (w *wipe) progress(p Progress) {
	if w.req.Progress != nil && time.Since(w.reported) >= time.Second {
		w.reported = time.Now()
		w.req.Progress(p)
	}
}
