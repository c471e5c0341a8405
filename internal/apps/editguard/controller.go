package editguard

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The backoff of checks and sweeps that must be repeated.
const minBackoff, maxBackoff = 250 * time.Millisecond, 10 * time.Second

// Config configures a Controller. All fields are required.
type Config struct {
	Cluster *rollout.Cluster
	// Applier receives the chosen documents. The Controller must be its only source.
	Applier *applier.Applier
	// Releases returns the workloads of the Helm releases, which may use the files' ConfigMaps and Secrets.
	Releases func() []manifest.Document
	// Metadata watches ConfigMaps and Secrets.
	Metadata metadata.Interface
	// Parser restores saved documents.
	Parser *manifest.Parser
	// StateFile persists the records, and AppliedFile is the Applier's state file.
	StateFile, AppliedFile string
	// KeyFile contains the key of the digests in pod templates. It is created when a workload needs a digest.
	KeyFile string
	// Automatic enables the rollback of files that have no rollback policy.
	Automatic bool
	// Report receives, after each reconcile, why edits are blocked, and the problems of rollouts.
	// The problems of rollouts may have log lines. Report is called from Run.
	Report func(blocked []manifest.Problem, rollouts []health.Problem)
	Log    *slog.Logger
}

// A Controller blocks the edits that cannot work, and rolls back the edits that fail after they are applied.
type Controller struct {
	cfg      Config
	desired  atomic.Pointer[desiredState]
	wake     notify.Signal
	imported notify.Signal
	requests chan *request

	// The fields below are owned by Run.

	// active contains the documents that have passed their checks or need none, and that the applier is to get.
	active  map[manifest.Key]manifest.Document
	records map[string]*record // by file
	// lastApplied are the documents that the applier has received last. After a start, they are read from
	// the applier's state file.
	lastApplied []manifest.Document
	state       stateFile
	// published is the last output of this process. It is nil until the applier has received the first output.
	published *output
	// blocked are the problems of the last report, so that each is logged only once.
	blocked  []manifest.Problem
	stamper  stamper
	sweeper  rollout.Sweeper
	sweepDue bool
	running  sync.WaitGroup
}

type desiredState struct {
	docs  []manifest.Document
	prune bool
}

// output is what the applier gets.
type output struct {
	docs []manifest.Document
	// stamps are the digests of the workloads' configuration. See [stamper].
	stamps map[manifest.Key]string
	prune  bool
}

// A record is the state of a file whose latest version has not proved itself. It has a pending edit, a
// trial or both. An edit is pending until it passes its checks. It is then released to the applier, and
// is on trial until its workloads have stayed ready.
type record struct {
	Pending *pendingEdit `json:"hold,omitempty"`

	// Trial belongs to the last version that was released, and Digest identifies that version.
	Trial  *rollout.Trial `json:"trial,omitempty"`
	Digest string         `json:"digest,omitempty"`
	// Obstacle is why a failed trial is not rolled back.
	Obstacle string `json:"obstacle,omitempty"`
	// Partners are the other files that were on trial for the workload that caused a rollback.
	Partners []string `json:"partners,omitempty"`

	// good is the last good version of the file. It is set while there is a trial.
	good []manifest.Document
	// pendingRollback is a rollback that waits for its images, or nil.
	pendingRollback *pendingEdit
}

func (r *record) isRolledBack() bool { return r.Trial != nil && r.Trial.RolledBack }

// isOnTrial reports whether the active version may still be rolled back.
func (r *record) isOnTrial() bool { return r.Trial != nil && !r.Trial.RolledBack }

func (r *record) closeTrial() {
	r.dropPendingRollback()
	*r = record{Pending: r.Pending}
}

func (r *record) dropPendingRollback() {
	if r.pendingRollback != nil {
		r.pendingRollback.pull.stop()
	}
	r.pendingRollback = nil
}

// New returns a Controller. It starts nothing.
func New(cfg Config) *Controller {
	c := &Controller{
		cfg: cfg, wake: notify.NewSignal(), imported: notify.NewSignal(), requests: make(chan *request),
		state: stateFile{path: cfg.StateFile}, sweeper: rollout.Sweeper{Cluster: cfg.Cluster, Log: cfg.Log},
	}
	c.stamper = stamper{cfg: cfg, wake: c.wake, running: &c.running}
	return c
}

// Update sets the desired documents, as [applier.Applier.Update] does. It never blocks.
func (c *Controller) Update(docs []manifest.Document, prune bool) {
	c.desired.Store(&desiredState{docs: docs, prune: prune})
	c.wake.Notify()
}

// OnImagesImported repeats failed pulls at once.
func (c *Controller) OnImagesImported() { c.imported.Notify() }

// Run reconciles from the first Update until ctx is done, and then returns nil.
func (c *Controller) Run(ctx context.Context) error {
	defer c.running.Wait()
	var due <-chan time.Time
	for attempt := 1; ; attempt++ {
		var req *request
		select {
		case <-ctx.Done():
			return nil
		case <-c.wake:
			attempt = 1
		case <-c.imported:
			c.retryPulls()
		case <-c.cfg.Applier.Reconciled():
		case req = <-c.requests:
			attempt = 1
		case <-due:
		}
		desired := c.desired.Load()
		if desired == nil {
			req.respond()
			continue
		}

		r := c.newRound(desired, retry.Backoff(attempt, minBackoff, maxBackoff))
		r.request = req
		if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the edits of manifests", "err", err)
			r.wakeAfter(r.backoff)
		}
		req.respond()
		due = nil
		if r.next > 0 {
			due = time.After(r.next)
		}
	}
}

// A round is one reconcile.
type round struct {
	*Controller
	*desiredState
	// files maps each file to its desired documents. It omits static pods, which go straight to the kubelet.
	files   map[string][]manifest.Document
	defined map[manifest.Key]string // the file of each desired document

	request *request // may be nil

	// failed are the files whose trial has failed, and whose policy and data allow a rollback.
	failed []string
	// undecided are the files whose trial or rollback is in progress.
	undecided []string

	// backoff is the delay before a failed check or write is repeated.
	backoff time.Duration
	// next is the delay until the next reconcile. It is 0 if none is scheduled.
	next time.Duration
}

func (c *Controller) newRound(desired *desiredState, backoff time.Duration) *round {
	r := &round{Controller: c, desiredState: desired, backoff: backoff}
	r.files, r.defined = groupByFile(desired.docs)
	return r
}

func groupByFile(docs []manifest.Document) (files map[string][]manifest.Document, defined map[manifest.Key]string) {
	files = map[string][]manifest.Document{}
	defined = map[manifest.Key]string{}
	for _, d := range docs {
		if !rollout.IsStaticPod(d.Key) {
			files[d.File] = append(files[d.File], d)
			defined[d.Key] = d.File
		}
	}
	return files, defined
}

// wakeAfter schedules the next reconcile in d at the latest.
func (r *round) wakeAfter(d time.Duration) {
	if r.next == 0 || d < r.next {
		r.next = d
	}
}

func (r *round) reconcile(ctx context.Context) error {
	if r.records == nil {
		r.load()
	}
	r.followFiles()
	r.serveRequest(ctx)
	r.retryPartners()
	names := slices.Sorted(maps.Keys(r.files))
	var edited []string
	for _, file := range names {
		if r.admit(file) {
			edited = append(edited, file)
		}
	}

	// New objects and unedited files do not wait for the checks of the edits. The first output after a
	// start does wait: the applier's state file may be older than the API, and publishing its documents
	// would undo an edit that has been applied.
	hasNewObjects := r.published != nil && len(r.choose()) > len(r.published.docs)
	if len(edited) > 0 && hasNewObjects {
		if err := r.publish(ctx); err != nil {
			return err
		}
	}

	var errs []error
	for _, file := range edited {
		errs = append(errs, r.checkEdit(ctx, file))
	}

	if err := r.publish(ctx); err != nil {
		return err
	}
	for _, file := range names {
		errs = append(errs, r.observe(ctx, file))
	}

	errs = append(errs, r.rollBackFailed(ctx))
	if err := r.publish(ctx); err != nil {
		return err
	}

	r.report()
	errs = append(errs, r.sweep(ctx))
	return errors.Join(errs...) // the files are independent
}

// followFiles updates the active documents and the records when a document moves to another file. It drops
// the documents and the records of removed files.
func (r *round) followFiles() {
	for file, rec := range r.records {
		if r.files[file] != nil {
			continue
		}
		delete(r.records, file)
		rec.dropPending()
		rec.dropPendingRollback()
		renamed := r.renamedTo(file)
		isRenamed := renamed != "" && r.records[renamed] == nil
		if isRenamed && rec.Trial != nil {
			for i := range rec.good {
				rec.good[i].File = renamed
			}
			r.records[renamed] = rec
		}
	}

	for key, d := range r.active {
		file, isDefined := r.defined[key]
		switch {
		case isDefined:
			d.File = file
			r.active[key] = d
		case r.files[d.File] == nil:
			delete(r.active, key)
		}
	}
}

// renamedTo returns the file that now has the objects of a removed file, or "".
func (r *round) renamedTo(file string) string {
	for _, d := range r.activeIn(file) {
		if newFile := r.defined[d.Key]; newFile != "" {
			return newFile
		}
	}
	return ""
}

// activeIn returns the active documents of a file.
func (c *Controller) activeIn(file string) []manifest.Document {
	var docs []manifest.Document
	for _, d := range c.active {
		if d.File == file {
			docs = append(docs, d)
		}
	}
	sortDocuments(docs)
	return docs
}

func sortDocuments(docs []manifest.Document) {
	slices.SortFunc(docs, func(a, b manifest.Document) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Key.String(), b.Key.String()))
	})
}

// activate makes docs the active documents of a file, except for those that another file defines.
func (r *round) activate(file string, docs []manifest.Document) {
	maps.DeleteFunc(r.active, func(_ manifest.Key, d manifest.Document) bool { return d.File == file })
	for _, d := range docs {
		definedIn := r.defined[d.Key]
		if definedIn == "" || definedIn == file {
			r.active[d.Key] = d
		}
	}
}

// publish saves the records, and then passes the active documents to the applier if they have changed.
func (r *round) publish(ctx context.Context) error {
	maps.DeleteFunc(r.records, func(_ string, rec *record) bool { return rec.Pending == nil && rec.Trial == nil })
	if err := r.state.save(r.records); err != nil {
		// The edit is applied nevertheless, because it may be what frees the disk.
		r.cfg.Log.Error("cannot save the last good version of the manifests", "err", err)
		r.wakeAfter(r.backoff)
	}

	out := &output{docs: r.choose(), prune: r.prune}
	var err error
	out.stamps, err = r.stamper.stamps(ctx, out.docs)
	if err != nil {
		return err
	}
	if old := r.published; old != nil && old.equal(out) {
		return nil
	}

	r.published = out
	r.lastApplied = out.docs
	r.sweepDue = true
	r.cfg.Applier.Update(out.docs, out.stamps, out.prune)
	return nil
}

// choose returns the documents that the applier is to get: the active documents, the static pods, the early
// documents of pending edits, and the removed objects and keys that a last good version still needs.
func (r *round) choose() []manifest.Document {
	chosen := maps.Clone(r.active)
	for _, d := range r.docs {
		rec := r.records[d.File]
		isEarly := rec != nil && rec.Pending != nil && slices.Contains(rec.Pending.Early, d.Key)
		if isEarly || rollout.IsStaticPod(d.Key) {
			chosen[d.Key] = d
		}
	}
	for _, d := range r.neededRemovals() {
		if _, isActive := chosen[d.Key]; !isActive {
			chosen[d.Key] = d
		}
	}
	docs := slices.Collect(maps.Values(chosen))
	sortDocuments(docs)
	return r.withNeededKeys(docs)
}

func (o *output) equal(other *output) bool {
	return o.prune == other.prune && maps.Equal(o.stamps, other.stamps) && slices.EqualFunc(o.docs, other.docs, manifest.Document.Equal)
}

func (r *round) report() {
	var blocked []manifest.Problem
	var rollouts []health.Problem
	for _, file := range slices.Sorted(maps.Keys(r.records)) {
		rec := r.records[file]
		if rec.Pending != nil {
			blocked = append(blocked, rec.Pending.problems...)
			rollouts = append(rollouts, rec.Pending.warnings...)
		}
		// A rollback is no longer reported once the file has been edited again.
		isRolledBack := rec.isRolledBack() && rec.Pending == nil
		isFailing := rec.isOnTrial() && rec.Trial.Failure != nil && rec.Obstacle != ""
		if isRolledBack || isFailing {
			rollouts = append(rollouts, rec.Trial.Problem(r.placeOf(file, rec.Trial.Failure), rec.Obstacle))
		}
	}

	for _, p := range blocked {
		if !slices.ContainsFunc(r.blocked, manifest.SameAs(p)) {
			r.cfg.Log.Warn("cannot apply an edit; keeping the last good version", "problem", p.Summary())
		}
	}
	r.blocked = blocked
	r.cfg.Report(blocked, rollouts)
}

// placeOf returns the document of a file at which a failure is reported. failure may be nil.
func (r *round) placeOf(file string, failure *rollout.Failure) manifest.Document {
	for _, d := range r.files[file] {
		if failure != nil && rollout.ObjectOf(d.Key) == failure.Object {
			return d
		}
	}
	return r.files[file][0]
}

// digestOf identifies a version of a file. Comments, formatting and order do not count.
func digestOf(docs []manifest.Document) string {
	sums := make([]string, len(docs))
	for i, d := range docs {
		sums[i] = fmt.Sprintf("%x", sha256.Sum256(d.Written))
	}
	slices.Sort(sums)
	sum := sha256.Sum256(fmt.Append(nil, sums))
	return fmt.Sprintf("%x", sum[:16])
}
