// Package cleaner wipes a volume and verifies the result.
//
// Nothing is written before the volume is open exclusively and has been identified through that
// descriptor; the built-in methods use no path after that. Devices are written and read back
// without the page cache. Every method may be interrupted at any point and restarted.
//
// A Cleaner is safe for concurrent use. It has no per-volume state: scheduling, timeouts and
// concurrency are the caller's responsibility.
package cleaner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// ErrNotClean is matched by the error for a wipe that completed but failed verification.
var ErrNotClean = errors.New("the volume is not clean")

// The values of Report.Verified.
const (
	VerifiedZero        = "every byte read back as zero"
	VerifiedZeroedOut   = "zeroed by the kernel; samples read back as zero"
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
	log := cfg.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}

	c := &Cleaner{inventory: cfg.Inventory, limiter: rate.NewLimiter(rate.Inf, chunkSize), log: log}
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
	Allow    []diskprobe.HazardKind // the reasons against a wipe that the configuration overrides
	Spec     Spec
	// Mounted indicates that the kubelet will mount a filesystem from this device, so the wipe must
	// leave it blank or with one filesystem. FSType, if set, is the required type.
	Mounted bool
	FSType  string
	// Root has the attributes that the root directory of a mount point is reset to. If Root is nil,
	// the directory gets those of a new filesystem.
	Root *diskprobe.RootAttributes
	// DirtyDigest, if known, is [diskprobe.Findings.Digest] of a device before the first attempt. A
	// command that leaves a device with that digest has failed, unless the device is blank.
	DirtyDigest string

	// Resume is the last Checkpoint of an interrupted wipe. The caller must know that the volume has
	// not been used since.
	Resume Checkpoint
	// Checkpoint, if set, is called on the caller's goroutine every few seconds.
	Checkpoint func(Checkpoint)
	// Confirm, if set, is called by Clean before the first write. An error aborts the wipe. The volume
	// is already acquired then, so no other cleaner can invalidate what Confirm has checked.
	Confirm func(context.Context) error
	// Progress, if set, is called on the caller's goroutine, at most once a second.
	Progress func(Progress)
}

// A Checkpoint is a position up to which the wipe of a device is durable. The zero value is the
// beginning.
type Checkpoint struct {
	// Plan identifies the method and the size of the device. A checkpoint of another plan is ignored.
	Plan   string `json:"plan"`
	Pass   int    `json:"pass,omitempty"`
	Offset int64  `json:"offset"` // bytes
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

var percentage = regexp.MustCompile(`: (\d{1,3})%$`)

// PercentIn returns the percentage in a text that ends with [Progress.String], such as the message of an event.
func PercentIn(text string) (percent int, ok bool) {
	match := percentage.FindStringSubmatch(text)
	if match == nil {
		return 0, false
	}
	percent, err := strconv.Atoi(match[1])
	return percent, err == nil
}

// A Report is the record of a verified wipe.
type Report struct {
	Method   string // the Method that was executed
	Verified string // what was checked: one of the Verified constants
	Started  time.Time
	Duration time.Duration
	Identity diskprobe.Identity // of the volume afterwards
	Findings diskprobe.Findings // the content afterwards, read while the volume was still locked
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
	if _, err := req.resolveSpec(); err != nil {
		return err
	}
	volume, err := c.inventory.Acquire(ctx, req.Path, req.Identity, req.Allow)
	if err != nil {
		return err
	}
	volume.Release()
	return nil
}

// ResetRoot resets the root directory of an empty mount point to req.Root. It deletes no files,
// and fails with ErrNotClean if there are any.
func (c *Cleaner) ResetRoot(ctx context.Context, req Request) error {
	_, err := c.withVolume(ctx, req, (*wipe).verify)
	return err
}

// VerifyBlank reads all of a device, and fails with ErrNotClean unless every byte is zero. It
// writes nothing, and ignores req.Spec.
func (c *Cleaner) VerifyBlank(ctx context.Context, req Request) (Report, error) {
	req.Spec = Spec{Method: Zero}
	report, err := c.withVolume(ctx, req, (*wipe).verify)
	report.Method = "none"
	return report, err
}

// resolveSpec returns the Spec that is executed for the request.
func (req Request) resolveSpec() (Spec, error) {
	spec, err := req.Spec.resolve(req.Identity.Kind)
	if err == nil {
		spec, err = req.applyFSType(spec)
	}
	if err != nil {
		return Spec{}, fmt.Errorf("cleaner of %q: %w", req.Path, err)
	}
	return spec, nil
}

// applyFSType makes the method Mkfs create the filesystem that the kubelet is going to mount.
func (req Request) applyFSType(spec Spec) (Spec, error) {
	if spec.Method != Mkfs || !req.Mounted || req.FSType == "" {
		return spec, nil
	}
	if spec.FSType != "" && spec.FSType != req.FSType {
		return Spec{}, fmt.Errorf("fsType: is %s, but the class's fsType is %s; set both to the same", spec.FSType, req.FSType)
	}

	spec.FSType = req.FSType
	return spec, spec.Validate(req.Identity.Kind)
}

// Verify verifies a volume on which another process, such as a Job, has executed the Spec.
func (c *Cleaner) Verify(ctx context.Context, req Request) (Report, error) {
	return c.withVolume(ctx, req, (*wipe).verify)
}

// withVolume acquires the volume and calls work, which returns what it verified.
func (c *Cleaner) withVolume(ctx context.Context, req Request, work func(*wipe, context.Context) (string, error)) (Report, error) {
	started := time.Now()
	spec, err := req.resolveSpec()
	if err != nil {
		return Report{}, err
	}
	w := &wipe{cleaner: c, req: req, spec: spec}
	w.volume, err = c.inventory.Acquire(ctx, req.Path, req.Identity, req.Allow)
	if err != nil {
		return Report{}, err
	}
	defer func() { w.volume.Release() }() // Running a command replaces w.volume.

	verified, err := work(w, ctx)
	var found diskprobe.Findings
	if err == nil {
		found, err = w.finalCheck()
	}
	if err != nil {
		return Report{}, fmt.Errorf("clean %q (%s): %w", req.Path, spec.Method, err)
	}

	return Report{
		Method:   string(spec.Method),
		Verified: verified,
		Started:  started,
		Duration: time.Since(started),
		Identity: w.volume.Identity,
		Findings: found,
		Output:   w.output,
	}, nil
}

// A wipe is the state of one call of a Cleaner's method, which has acquired the volume.
type wipe struct {
	cleaner  *Cleaner
	req      Request
	spec     Spec // the result of req.resolveSpec
	volume   *diskprobe.Volume
	output   string    // the last lines that a command printed
	reported time.Time // when req.Progress was last called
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
		err = w.removeFiles(ctx)
	default:
		return w.cleanDevice(ctx)
	}
	if err != nil {
		return "", err
	}
	return w.verify(ctx)
}

func (w *wipe) removeFiles(ctx context.Context) error {
	progress := func(files int64) { w.progress(Progress{Step: "removing files", Done: files}) }
	err := filetree.RemoveContents(ctx, w.volume.File, progress)
	if errors.Is(err, filetree.ErrMounted) {
		return fmt.Errorf("%w: %w", diskprobe.ErrUnsafe, err)
	}
	return err
}

func (w *wipe) cleanDevice(ctx context.Context) (verified string, err error) {
	d := w.device()
	passes := max(w.spec.Passes, 1)
	verified = VerifiedZero
	switch w.spec.Method {
	case Reset:
		verified = VerifiedNoSignature
		err = d.reset(ctx)
	case Zero:
		err = d.overwrite(ctx, 0, passes)
	case Random:
		err = d.overwrite(ctx, passes, 1)
	default: // Discard and Mkfs
		verified, err = d.zeroOut(ctx, w.spec.ReadBack)
	}
	if err != nil {
		return "", err
	}

	w.volume.Identity.FilesystemUUID = ""
	w.volume.Identity.HasData = false
	w.forgetPartitions()
	if w.spec.Method == Mkfs {
		err = w.mkfs(ctx)
	}
	return verified, err
}

// verify completes the work of a command or a Job, syncs the volume so that a power loss cannot
// restore the data, and checks the method's postcondition.
func (w *wipe) verify(ctx context.Context) (string, error) {
	if err := w.sync(); err != nil {
		return "", err
	}
	if m := w.spec.Method; m == Discard || m == Zero || m == Random {
		d := w.device()
		return VerifiedZero, d.verifyZero(ctx, d.whole())
	}

	block := w.volume.Identity.Kind == diskprobe.Block
	if !block {
		if err := resetRoot(w.volume.File, w.req.Root); err != nil {
			return "", fmt.Errorf("%w: %w", ErrNotClean, err)
		}
		return VerifiedEmpty, w.sync()
	}

	found, err := w.volume.Content()
	if err != nil {
		return "", err
	}

	onlySignaturesErased := len(found.Signatures) == 0 && !found.Empty
	mustBeBlank := w.req.Mounted || w.spec.Method == Reset
	switch {
	case onlySignaturesErased && mustBeBlank:
		// A cleaner such as wipefs leaves data at the ends of the device. Holdfast's kubelet formats a
		// device only if its ends are zero.
		d := w.device()
		return VerifiedNoSignature, d.zeroExtents(ctx, d.signatureExtents())
	case !found.Empty && found.Digest == w.req.DirtyDigest:
		return "", fmt.Errorf("%w: the cleaner succeeded, but left the %s on it untouched", ErrNotClean, found.Content)
	case len(found.Signatures) == 0:
		return VerifiedNoSignature, nil
	case w.spec.Method == Reset:
		return "", fmt.Errorf("%w: it still contains %s", ErrNotClean, found.Content)
	}
	return VerifiedExitStatus, nil // a command may leave a new filesystem on purpose
}

// finalCheck returns the content of the volume after the wipe. It fails if the method cannot have
// left that content, or if the next pod could not use it. It also fails if the volume has come into
// use during the wipe.
func (w *wipe) finalCheck() (diskprobe.Findings, error) {
	found, err := w.volume.Content()
	if err != nil {
		return found, err
	}

	mayFormat := w.volume.Identity.Kind == diskprobe.Block && (w.spec.Method == Mkfs || w.spec.Method == Command)
	hasWrongType := w.req.FSType != "" && found.Filesystem != w.req.FSType
	isMountable := found.Filesystem != "" && !hasWrongType
	switch {
	case found.Empty:
		// An empty volume is a valid result of every method.
	case !mayFormat:
		return found, fmt.Errorf("%w: it still contains %s", ErrNotClean, found.Content)
	case w.req.Mounted && !isMountable:
		return found, fmt.Errorf("%w: the cleaner left %s, which no pod could mount; it must leave a blank device or one %s",
			ErrNotClean, found.Content, strings.TrimSpace(w.req.FSType+" filesystem"))
	}
	return found, w.cleaner.inventory.CheckUnused(w.volume, w.req.Allow)
}

func (w *wipe) sync() error {
	if w.volume.Identity.Kind == diskprobe.Block {
		return w.volume.File.Sync()
	}
	return os.NewSyscallError("syncfs", unix.Syncfs(int(w.volume.File.Fd())))
}

// forgetPartitions makes the kernel drop the partitions that the volume's last user created. The
// error is ignored: the ioctl fails on devices that do not support partitions, and no data depends
// on it.
func (w *wipe) forgetPartitions() { _ = unix.IoctlSetInt(int(w.volume.File.Fd()), unix.BLKRRPART, 0) }

// device returns the volume as a device, positioned at the request's checkpoint if that is valid.
func (w *wipe) device() *device {
	d := newDevice(blockFile{w.volume.File}, w.volume.Identity.Size, w.cleaner.limiter, w.progress)
	plan := fmt.Sprint(w.spec.Method, "/", w.spec.Passes, "/", d.size)
	resume := w.req.Resume
	isValidPosition := resume.Pass >= 0 && resume.Offset >= 0 && resume.Offset%chunkSize == 0
	if resume.Plan == plan && isValidPosition {
		d.resume = position{resume.Pass, resume.Offset}
	}
	if w.req.Checkpoint != nil {
		d.checkpoint = func(p position) { w.req.Checkpoint(Checkpoint{plan, p.pass, p.offset}) }
	}
	return d
}

func (w *wipe) progress(p Progress) {
	if w.req.Progress != nil && time.Since(w.reported) >= time.Second {
		w.reported = time.Now()
		w.req.Progress(p)
	}
}
