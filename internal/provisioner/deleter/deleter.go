// Package deleter destroys the data on a volume whose wipe is due: it confirms
// with the API that the PV is still released, runs the class's cleaner in this
// process or in a Job, within the time limit, and returns the proof.
//
// A Deleter is safe for concurrent use with different volumes.
package deleter

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

const (
	requestTimeout = 30 * time.Second
	// The time between two progress events grows from firstProgress to longestProgress, to stay within
	// client-go's limit of one event in five minutes.
	firstProgress   = 2 * time.Second
	longestProgress = 15 * time.Minute
)

type jobs interface {
	Complete(ctx context.Context, task lifecycle.Task, check func() error) (started time.Time, err error)
	Remove(ctx context.Context, name string) error
}

// Config configures a Deleter. All fields are required.
type Config struct {
	PVs       typedv1.PersistentVolumeInterface
	Jobs      jobs
	Inventory *diskprobe.Inventory
	Settings  func() *settings.Settings
	Events    *telemetry.Reporter
	Metrics   *telemetry.Metrics
	Log       *slog.Logger
	// Unshared returns an error if another PV forbids the wipe. It is called before the first write.
	Unshared func(context.Context, lifecycle.Task) error
}

// Progress receives the human-readable progress of an attempt, and checkpoints from which another
// attempt can resume. An empty text or a nil checkpoint leaves the previous one in place.
type Progress func(text string, checkpoint *cleaner.Checkpoint)

// A Deleter cleans the volumes of one node.
type Deleter struct {
	cfg     Config
	cleaner *cleaner.Cleaner
}

// New returns a deleter.
func New(cfg Config) *Deleter {
	return &Deleter{cfg: cfg, cleaner: cleaner.New(cleaner.Config{Inventory: cfg.Inventory, Log: cfg.Log})}
}

// Clean makes one attempt at a task and emits the outcome as an event. When ctx is done an
// in-process cleaner is stopped, and a Job continues.
func (d *Deleter) Clean(ctx context.Context, task lifecycle.Task, progress Progress) lifecycle.Cleaning {
	d.cleaner.SetBytesPerSecond(d.cfg.Settings().CleanBytesPerSecond.Value())
	if task.VerifyOnly {
		return d.verifyBlank(ctx, task, progress)
	}
	result, err := d.attempt(ctx, task, progress)
	if err != nil && ctx.Err() == nil {
		d.cfg.Metrics.DeleteFailed(task.Record)
		d.cfg.Events.Warning(task.PV, task.Record.Path, lifecycle.ReasonFailedDelete, err.Error())
	}
	result.Err = err
	return result
}

func (d *Deleter) attempt(ctx context.Context, task lifecycle.Task, progress Progress) (lifecycle.Cleaning, error) {
	r := task.Record
	d.cfg.Events.Normal(task.PV, r.Path, lifecycle.ReasonDelete, "cleaning "+r.Identity.Describe())
	run := d.inProcess
	if r.Job != "" {
		run = d.inJob
	}
	report, err := run(ctx, task, progress)
	if err != nil {
		return lifecycle.Cleaning{}, err
	}
	message := fmt.Sprintf("wiped by %s in %s; verified: %s", report.Method, report.Duration.Round(time.Millisecond), report.Verified)
	if report.Output != "" {
		message += "; output: " + report.Output
	}
	d.cfg.Events.Normal(task.PV, r.Path, lifecycle.ReasonWiped, message)
	return succeeded(r, report), nil
}

func (d *Deleter) verifyBlank(ctx context.Context, task lifecycle.Task, progress Progress) lifecycle.Cleaning {
	req := request(task)
	req.Progress = func(p cleaner.Progress) { progress(p.String(), nil) }
	report, err := d.cleaner.VerifyBlank(ctx, req)
	if err != nil {
		return lifecycle.Cleaning{Err: err}
	}
	return succeeded(task.Record, report)
}

// succeeded converts the report of a verified wipe into the result of the task.
func succeeded(r lifecycle.Record, report cleaner.Report) lifecycle.Cleaning {
	proof := &lifecycle.Proof{
		PVUID:    r.PVUID,
		Job:      r.Job,
		Method:   report.Method,
		Verified: report.Verified,
		Started:  report.Started.UTC(),
		Seconds:  report.Duration.Seconds(),
	}
	if r.Identity.Kind == diskprobe.Block {
		proof.Content = report.Findings.Content
	}
	if !report.Findings.Empty {
		proof.Digest = report.Findings.Digest
	}
	return lifecycle.Cleaning{Proof: proof, Identity: report.Identity, Writes: report.Findings.Writes}
}

// ResetRoot resets the root directory of an empty mount point to its recorded attributes.
func (d *Deleter) ResetRoot(ctx context.Context, task lifecycle.Task) error {
	req := request(task)
	req.Spec = cleaner.Spec{} // The class's cleaner does not run.
	return d.cleaner.ResetRoot(ctx, req)
}

// confirm returns an error unless the wipe is still permitted. It reads the PVs from the API and
// checks the kubelet's pods again: the cache may be stale, and the task may have been queued for
// hours.
func (d *Deleter) confirm(ctx context.Context, task lifecycle.Task) error {
	if err := d.cfg.Unshared(ctx, task); err != nil {
		return err
	}
	if task.PV == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	pv, err := d.cfg.PVs.Get(ctx, task.PV.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("confirm that the PersistentVolume is released: %w", err)
	}

	isUnchanged := pv.UID == task.PV.UID && localpv.ClaimUID(pv) == task.Record.ClaimUID
	if !isUnchanged || !localpv.Reclaimable(pv) {
		return errors.New("not wiped: the PersistentVolume has changed since it was released")
	}
	usage, err := d.cfg.Inventory.Usage(ctx, task.Entry, pv.Name)
	if err != nil {
		return err
	}
	if usage.Pod != "" {
		return fmt.Errorf("not wiped: the kubelet has it set up for the pod with UID %s", usage.Pod)
	}
	return nil
}

func (d *Deleter) inProcess(ctx context.Context, task lifecycle.Task, progress Progress) (cleaner.Report, error) {
	progress("started", nil)
	req := request(task)
	req.Confirm = func(ctx context.Context) error { return d.confirm(ctx, task) }
	req.Resume = task.Record.Checkpoint
	req.Checkpoint = func(c cleaner.Checkpoint) { progress("", &c) }
	events := 1
	next := time.Now().Add(firstProgress)
	req.Progress = func(p cleaner.Progress) {
		progress(p.String(), nil)

		if time.Now().After(next) {
			d.cfg.Events.Normal(task.PV, task.Record.Path, lifecycle.ReasonCleaning, p.String())
			events++
			next = time.Now().Add(retry.Backoff(events, firstProgress, longestProgress))
		}
	}
	d.cfg.Metrics.Running.Inc()
	defer d.cfg.Metrics.Running.Dec()

	report, err := withTimeout(ctx, task, func(ctx context.Context) (cleaner.Report, error) {
		return d.cleaner.Clean(ctx, req)
	})
	if err != nil {
		d.cfg.Metrics.Failed.Inc()
	} else {
		d.cfg.Metrics.Succeeded.Inc()
	}
	return report, err
}

func (d *Deleter) inJob(ctx context.Context, task lifecycle.Task, progress Progress) (cleaner.Report, error) {
	progress("in Job "+task.Record.Job, nil)
	req := request(task)
	checkBeforeJob := func(ctx context.Context) error {
		if err := d.cleaner.Check(ctx, req); err != nil {
			return err
		}
		return d.confirm(ctx, task)
	}

	report, err := withTimeout(ctx, task, func(ctx context.Context) (cleaner.Report, error) {
		started, err := d.cfg.Jobs.Complete(ctx, task, func() error { return checkBeforeJob(ctx) })
		if err != nil {
			return cleaner.Report{}, err
		}
		report, err := d.cleaner.Verify(ctx, req)
		report.Started = started
		report.Duration = time.Since(started)
		return report, err
	})
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	// The Job is removed after a failure too, so that the next attempt starts a new Job.
	return report, errors.Join(err, d.cfg.Jobs.Remove(ctx, task.Record.Job))
}

// withTimeout calls clean with the class's cleanTimeout.
func withTimeout(ctx context.Context, task lifecycle.Task, clean func(context.Context) (cleaner.Report, error)) (cleaner.Report, error) {
	limit := task.Record.Class.CleanTimeout.Duration
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	report, err := clean(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("not finished within cleanTimeout (%s): %w", limit, err)
	}
	return report, err
}

func request(task lifecycle.Task) cleaner.Request {
	r := task.Record
	return cleaner.Request{
		Path:        task.Entry.Path,
		Identity:    r.Identity,
		Allow:       r.Class.Allow,
		Spec:        r.Class.Cleaner(r.Identity.Kind),
		Mounted:     r.Class.VolumeMode != v1.PersistentVolumeBlock,
		FSType:      r.Class.FSType,
		Root:        r.Root,
		DirtyDigest: r.DirtyDigest,
	}
}
