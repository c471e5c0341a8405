package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// The backoff of rounds and checks that must be repeated.
const minBackoff, maxBackoff = 250 * time.Millisecond, 10 * time.Second

// storeFile is the name of the file with the records, in Config.StateDir.
const storeFile = "applications.json"

// objectApplier keeps the API at the desired documents. [applier.Applier] describes the methods.
type objectApplier interface {
	Update(applier.Desired)
	Reconciled() <-chan struct{}
	IsApplied(manifest.Document) bool
	IsFrozen(manifest.Key) bool
	Rejection(manifest.Document) (manifest.Problem, bool)
	Secret(manifest.Document) (*v1.Secret, error)
	Delete(context.Context, manifest.Key) error
}

// recordStore persists the records. [revision.Store] describes the methods.
type recordStore interface {
	Locked() bool
	Load(*manifest.Parser) (map[string]*revision.Record, error)
	Save(map[string]*revision.Record) error
}

// Config configures a Controller. All fields but Charts and ReservePorts are required.
type Config struct {
	Cluster *rollout.Cluster
	Checks  *preflight.Checker
	// Applier and Charts receive the active revisions. The Controller must be their only source. Charts is
	// nil only in tests that have no charts.
	Applier objectApplier
	Charts  *helmchart.Controller
	Pins    *pinning.Pinner
	// Metadata watches ConfigMaps and Secrets, and patches workloads.
	Metadata metadata.Interface
	Parser   *manifest.Parser
	// ReservePorts receives, in each round, the ports of the host that the active revisions request.
	ReservePorts func([]hostport.Reservation)
	// Rescan returns once Update has received the present content of the sources.
	Rescan func(context.Context) error

	// StateDir contains the Controller's files, and AppliedFile is the Applier's state file.
	StateDir, AppliedFile string
	// Automatic enables the rollback of applications that have no rollback policy.
	Automatic bool

	// Report receives, after each round, why changes are held, and the problems of rollouts, which may have
	// log lines. Its calls do not overlap.
	Report func(held []manifest.Problem, rollouts []health.Problem)
	Log    *slog.Logger
}

// A Controller keeps each application at one revision.
type Controller struct {
	cfg     Config
	latest  atomic.Pointer[input]
	views   atomic.Pointer[[]control.Application]
	wake    notify.Signal
	calls   chan call
	reads   chan func(context.Context)
	images  imageTracker
	running sync.WaitGroup

	declarations atomic.Pointer[writers.Declarations]
	places       *published[workload.Places]
	down         *published[heldWorkloads]
	privileged   *published[[]health.Object]

	reported atomic.Pointer[chan struct{}] // closed and replaced after each update of views

	// The fields below are owned by Run.

	// received is the last input, or nil if it must be grouped again. input is the same without deferred moves.
	received, input *input
	apps            map[string]*application
	removed         removedRecords
	store           recordStore
	shared          sharedSave
	// locked is set from a start without the encryption key until the key is back. Applications with
	// incomplete records are left alone meanwhile, and nothing is saved or pruned.
	locked bool
	// adopted is set once every application that has been applied has a record.
	adopted bool
	// knowsCharts is set once the controller of charts has reported their objects.
	knowsCharts bool
	stamper     stamper
	sweeper     rollout.Sweeper
	// sweepDue is set while pods or Jobs of abandoned revisions may exist.
	sweepDue bool
	// held are the problems of the last report, so that each is logged only once.
	held []manifest.Problem
	// due is when the next round must begin, or zero.
	due time.Time
	// isPublished is set while only a due application could change what the last round has saved and published.
	isPublished bool
}

// input is the content of the sources.
type input struct {
	applications []grouping.Application
	staticPods   []manifest.Document
	// owners has the application of each document.
	owners map[manifest.Key]string
	commit string
	prune  bool
	// deferred is set if a document is not in the application that its file belongs to; see deferMoves.
	deferred bool
	// needed caches the results of isNeededByOthers.
	needed map[string]bool
}

func newInput(set manifestdir.Set, prune bool) *input {
	in := &input{applications: grouping.Group(set), owners: map[manifest.Key]string{}, commit: set.Commit, prune: prune}
	for _, app := range in.applications {
		for _, d := range app.Documents {
			in.owners[d.Key] = app.Name
		}
	}
	for _, d := range set.Documents {
		if rollout.IsStaticPod(d.Key) {
			in.staticPods = append(in.staticPods, d)
		}
	}
	return in
}

// New returns a Controller. It starts nothing.
func New(cfg Config) *Controller {
	c := &Controller{
		cfg:        cfg,
		wake:       notify.NewSignal(),
		calls:      make(chan call),
		reads:      make(chan func(context.Context)),
		places:     newPublished[workload.Places](),
		down:       newPublished[heldWorkloads](),
		privileged: newPublished[[]health.Object](),
		apps:       map[string]*application{},
		store:      &revision.Store{Path: filepath.Join(cfg.StateDir, storeFile)},
		sweeper:    rollout.Sweeper{Cluster: cfg.Cluster, Log: cfg.Log},
	}
	c.reported.Store(new(make(chan struct{})))
	c.stamper = stamper{cluster: cfg.Cluster, metadata: cfg.Metadata, keyFile: filepath.Join(cfg.StateDir, "config-digest.key"), wake: c.wake, log: cfg.Log}
	return c
}

// Update sets the content of the sources. If prune is true, whatever the set lacks is removed. It never blocks.
func (c *Controller) Update(set manifestdir.Set, prune bool) {
	c.latest.Store(newInput(set, prune))
	c.wake.Notify()
}

// Run reconciles from the first Update until ctx is done, and then returns nil. It fails if its state file
// was written by a newer release.
func (c *Controller) Run(ctx context.Context) error {
	defer c.running.Wait()
	defer c.stamper.watches.Stop()
	defer c.each(func(a *application) { a.answer(errors.New("the agent is stopping")) })
	if err := c.load(); err != nil {
		return err
	}
	c.publishPins()
	c.publishDeclarations()
	c.places.set(keptPlacesOf(c.sorted()))
	c.down.set(heldWorkloadsOf(c.sorted()))

	var chartsReconciled, valuesChanged <-chan struct{}
	if c.cfg.Charts != nil {
		chartsReconciled = c.cfg.Charts.Reconciled()
		valuesChanged = c.cfg.Charts.ValuesChanged()
	}

	for failures := 0; ; {
		var due <-chan time.Time
		if !c.due.IsZero() {
			due = time.After(time.Until(c.due))
		}

		var published chan struct{}
		select {
		case <-ctx.Done():
			return nil
		case <-due:
		case <-c.wake:
			c.isPublished = false
		case read := <-c.reads:
			read(ctx)
			continue
		case call := <-c.calls:
			call.do(ctx)
			published = call.published
		case <-c.cfg.Applier.Reconciled():
			c.each((*application).onReconciled)
		case <-chartsReconciled:
			c.knowsCharts = true
			c.each((*application).onReconciled)
		case <-valuesChanged:
			c.each((*application).onInputChanged)
		case <-c.cfg.Pins.Created():
			c.each((*application).observeLater)
		case <-c.cfg.Pins.Restarted():
			c.each((*application).observeSoon)
		}

		if err := c.round(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot reconcile the applications", "err", err)
			failures++
			c.due = time.Now().Add(retry.Backoff(failures, minBackoff, maxBackoff))
		} else {
			failures = 0
		}
		if published != nil {
			close(published)
		}
	}
}

// load restores the records. Without them the applications are adopted again, and lose only their past.
func (c *Controller) load() error {
	c.locked = c.store.Locked()
	records, err := c.store.Load(c.cfg.Parser)
	switch {
	case errors.Is(err, statefile.ErrNewer):
		return err
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		c.cfg.Log.Warn("cannot restore the revisions of the applications", "err", err)
	default:
		c.adopted = true
		for name, record := range records {
			c.rememberReleases(record)
			if a := newApplication(name, record); record.RemovedAt.IsZero() {
				c.apps[name] = a
			} else if !record.Incomplete {
				c.removed.apps = append(c.removed.apps, a)
			}
		}
	}
	return nil
}

// rememberReleases lets the chart controller remove the Helm releases of a record. That controller's own list may be
// missing, or its last write may have failed. It would then not know a release whose file has been removed since.
func (c *Controller) rememberReleases(record *revision.Record) {
	if c.cfg.Charts == nil {
		return
	}
	for _, rev := range slices.Concat(record.History, []*revision.Revision{record.Active}) {
		for release := range rev.Charts {
			c.cfg.Charts.Remember(release)
		}
	}
}

// unlock completes the records once the encryption key is back.
func (c *Controller) unlock() {
	records, _ := c.store.Load(c.cfg.Parser) // load has reported the error
	for name, record := range records {
		if a := c.apps[name]; a != nil && a.Incomplete {
			a.Record = record
		}
	}
	c.locked = false
	c.received = nil
}

// round takes all steps that are due. The error of one application does not delay the others.
func (c *Controller) round(ctx context.Context) error {
	if c.latest.Load() == nil {
		return nil
	}
	if err := c.readInput(ctx); err != nil {
		return err
	}

	apps := c.sorted()
	var due []*application
	for _, a := range apps {
		a.collectChecks()
		if a.isDue() {
			due = append(due, a)
		}
	}
	defer c.scheduleRound()
	if len(due) == 0 && c.isPublished && !hasPassed(c.due) {
		return nil
	}
	c.due = time.Time{}

	// The progress is read before the workloads, so that a snapshot is never older than an applied revision.
	for _, a := range due {
		a.schedule = schedule{isCurrent: true}
		c.readProgress(a)
		a.collectStop()
	}
	snapshot := sync.OnceValues(func() (*rollout.Snapshot, error) { return c.cfg.Cluster.Snapshot(ctx) })

	var errs []error
	for _, a := range due {
		errs = append(errs, c.visit(ctx, a, snapshot))
	}

	// What already ran must start without a successful write. A revision that needs its record has saved it.
	c.down.set(heldWorkloadsOf(apps))
	errs = append(errs, c.saveRound())
	errs = append(errs, c.publish(ctx, snapshot))
	c.report()
	errs = append(errs, c.sweep(ctx, snapshot))
	err := errors.Join(errs...)
	c.isPublished = err == nil
	return err
}

// readInput gives the applications what has changed in the sources, the images and the key.
func (c *Controller) readInput(ctx context.Context) error {
	if c.locked && !c.store.Locked() {
		c.unlock()
	}
	c.removed.expire()
	if in := c.latest.Load(); in != c.received {
		c.setInput(in)
		c.isPublished = false
	}
	if !c.adopted {
		if err := c.adopt(ctx); err != nil {
			return fmt.Errorf("adopt the applied manifests: %w", err)
		}
	}
	c.noteImports()
	return nil
}

// visit advances one application, and summarizes it for the report.
func (c *Controller) visit(ctx context.Context, a *application, snapshot snapshotFunc) error {
	defer c.summarize(a)
	if c.locked && a.Incomplete {
		return nil
	}

	wasAtRest := a.isAtRest()
	err := c.advance(ctx, a, snapshot)
	if c.input.deferred && a.isAtRest() && !wasAtRest {
		c.received = nil
		c.wake.Notify()
	}
	if err != nil {
		a.invalidate()
		return fmt.Errorf("application %s: %w", a.name, err)
	}
	return nil
}

// scheduleRound moves the next round up to the first deadline of an application.
func (c *Controller) scheduleRound() {
	for _, a := range c.apps {
		c.due = earliest(c.due, a.visitAt)
	}
	for _, a := range c.removed.apps {
		c.due = earliest(c.due, a.RemovedAt.Add(returnWindow))
	}
}

var errLocked = errors.New("the encryption key is unavailable")

func (c *Controller) save() error {
	if c.locked {
		return fmt.Errorf("save the revisions: %w", errLocked)
	}
	records := map[string]*revision.Record{}
	for _, a := range c.removed.apps {
		records[a.name] = a.Record
	}
	for name, a := range c.apps {
		if a.Active != nil {
			records[name] = a.Record
		}
	}
	if err := c.store.Save(records); err != nil {
		return fmt.Errorf("save the revisions: %w", err)
	}
	clear(c.shared.before)
	return nil
}

// sweep deletes the pods and Jobs of abandoned revisions, which would block a rollout.
func (c *Controller) sweep(ctx context.Context, snapshot snapshotFunc) error {
	scope := map[manifest.Key]bool{}
	for _, a := range c.apps {
		isRolledBack := a.Rollback != nil && a.Phase == revision.Good
		for _, d := range a.objects {
			if !a.isSuspended() && (d.Key.Kind == "StatefulSet" || d.Key.Kind == "CronJob" || (d.Key.Kind == "DaemonSet" && isRolledBack)) {
				scope[d.Key] = isRolledBack
			}
		}
	}
	if !c.sweepDue || len(scope) == 0 {
		return nil
	}

	s, err := snapshot()
	if err != nil {
		return err
	}
	c.sweepDue, err = c.sweeper.Sweep(ctx, s, scope)
	if c.sweepDue {
		c.due = time.Now().Add(maxBackoff / 2)
	}
	return err
}

func (c *Controller) sorted() []*application {
	return slices.SortedFunc(maps.Values(c.apps), func(a, b *application) int { return cmp.Compare(a.name, b.name) })
}

func (c *Controller) each(f func(*application)) {
	for _, a := range c.apps {
		f(a)
	}
}
