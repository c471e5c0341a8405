package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

const (
	// maxRunning limits the Helm processes, each of which takes tens of megabytes. It is
	// above one because a hook of one chart may wait for another chart.
	maxRunning = 3
	// sweepInterval is the time between the sweeps of a rollout in progress.
	sweepInterval = 5 * time.Second
	// The backoff after a failure.
	minBackoff, maxBackoff = 2 * time.Second, 5 * time.Minute
)

// Config configures a Controller. All fields are required.
type Config struct {
	// API is a client configuration with full access.
	API *rest.Config
	// Pruner receives Helm's deletions.
	Pruner pruner
	// FindHelm returns the path of Helm. It is not called while there is nothing to do.
	FindHelm func() (string, error)
	// LookupLocal resolves the chart repositories that are Services, or names in the DNS settings.
	LookupLocal LocalLookup
	// CacheDir holds downloaded charts, and WorkDir temporary files with credentials.
	// Both are created when they are needed.
	CacheDir, WorkDir string
	// Cluster and Parser serve the checks and trials of upgrades.
	Cluster *rollout.Cluster
	Parser  *manifest.Parser
	// Automatic is whether those apply to a chart without a rollback policy.
	Automatic bool
	// Report receives all problems after each reconcile. Those in others have a code and a severity,
	// and may have log lines. It is called from Run.
	Report func(problems []manifest.Problem, others []health.Problem)
	// Log receives the start and the result of each Helm command.
	Log *slog.Logger
}

// A Controller installs, upgrades and removes Helm releases.
type Controller struct {
	cfg       Config
	transport http.RoundTripper
	core      corev1client.CoreV1Interface
	secrets   metadata.Getter

	desired atomic.Pointer[desiredState]
	// changed signals a new revision, and inputChanged an edit of a document or Secret.
	changed, inputChanged notify.Signal
	results               chan result

	// Owned by Run.
	releases    map[types.NamespacedName]*releaseState // nil before the first reconcile
	unusedSince map[string]time.Time                   // by file in CacheDir
	sweeper     rollout.Sweeper
	running     sync.WaitGroup
}

type desiredState struct {
	chartSet
	prune bool
}

// releaseState is what is known of a release besides its history.
type releaseState struct {
	// settled is the number of the last revision on which no Helm process can be working.
	// It is -1 while it is to be set from the next history.
	settled int
	// step and cancel belong to the running operation, if there is one.
	step   step
	cancel context.CancelFunc
	// previous is the last step that has succeeded.
	previous step

	// These belong to one digest, which is "" without a document.
	digest    string
	err       error // of the last attempt
	failures  int
	notBefore time.Time
}

func (s *releaseState) fail(err error) {
	s.err, s.failures = err, s.failures+1
	s.notBefore = time.Now().Add(retry.Backoff(s.failures, minBackoff, maxBackoff))
}

// A result is the end of an operation.
type result struct {
	release   types.NamespacedName
	err       error
	cancelled bool
}

// New returns a Controller. It starts nothing.
func New(cfg Config) (*Controller, error) {
	api := rest.CopyConfig(cfg.API)
	api.QPS = -1
	client, err := rest.HTTPClientFor(api)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	core, errCore := corev1client.NewForConfigAndClient(api, client)
	meta, errMeta := metadata.NewForConfigAndClient(api, client)
	if err := errors.Join(errCore, errMeta); err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	return &Controller{
		cfg: cfg, transport: client.Transport, core: core, secrets: meta.Resource(corev1.SchemeGroupVersion.WithResource("secrets")),
		changed: notify.NewSignal(), inputChanged: notify.NewSignal(), results: make(chan result),
		sweeper: rollout.Sweeper{Cluster: cfg.Cluster, Log: cfg.Log},
	}, nil
}

// Update sets the desired documents. It never blocks. If prune is true, the releases
// that have no document are uninstalled, so docs must be complete.
func (c *Controller) Update(docs []manifest.Document, prune bool) {
	old := c.desired.Swap(&desiredState{newChartSet(docs), prune})
	if old == nil || old.prune != prune || len(old.charts)+len(old.warnings)+len(docs) > 0 {
		c.inputChanged.Notify()
	}
}

// OnImagesImported repeats the upgrades that wait for images.
func (c *Controller) OnImagesImported() {
	if desired := c.desired.Load(); desired != nil && len(desired.charts) > 0 {
		c.inputChanged.Notify()
	}
}

// Run reconciles from the first Update until ctx is done, and then stops Helm and returns nil.
func (c *Controller) Run(ctx context.Context) error {
	if err := filetree.Remove(c.cfg.WorkDir); err != nil {
		c.cfg.Log.Warn("cannot remove Helm's temporary files", "dir", c.cfg.WorkDir, "err", err)
	}
	defer c.running.Wait()
	watch := secretWatch{Controller: c}
	var due <-chan time.Time
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-c.inputChanged:
			c.retryAll()
		case r := <-c.results:
			c.finish(r)
		case <-c.changed:
		case <-due:
		}
		desired := c.desired.Load()
		watch.setActive(ctx, len(desired.charts) > 0)
		next, err := c.reconcile(ctx, desired)
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot reconcile Helm releases", "err", err)
			failures++
			next = retry.Backoff(failures, minBackoff, time.Minute)
		} else {
			failures = 0
		}
		if due = nil; next > 0 {
			due = time.After(next)
		}
	}
}

// retryAll ends every backoff, because what a release lacked may have appeared.
func (c *Controller) retryAll() {
	for _, state := range c.releases {
		state.notBefore = time.Time{}
	}
}

func (c *Controller) finish(r result) {
	state := c.releases[r.release]
	state.cancel()
	step := state.step
	state.step, state.cancel, state.settled = stepNone, nil, -1
	switch {
	case r.cancelled:
	case r.err != nil:
		c.cfg.Log.Warn("Helm failed", "op", step, "name", r.release.String(), "err", r.err)
		state.fail(fmt.Errorf("the %s failed: %w", step.noun(), r.err))
		if errors.Is(r.err, errRecorded) {
			state.err = nil
		}
	default:
		c.cfg.Log.Info("finished an operation on a release", "op", step, "name", r.release.String())
		state.err, state.failures = nil, 0
		state.previous = step
		if step != stepRollback {
			c.retryAll()
		}
	}
}

// reconcile starts the next step of every release, and reports the problems. It
// returns the time until a backoff ends, or 0.
func (c *Controller) reconcile(ctx context.Context, desired *desiredState) (next time.Duration, err error) {
	histories, err := c.histories(ctx, "")
	if err != nil {
		return 0, err
	}
	c.track(desired, histories)
	report := report{problems: slices.Clone(desired.problems), others: slices.Clone(desired.warnings)}
	// Removals come first, so that a chart that moves to another namespace waits for its own.
	for _, removal := range []bool{true, false} {
		for _, release := range slices.SortedFunc(maps.Keys(c.releases), compareNames) {
			op := &operation{Controller: c, release: release, history: histories[release], chart: desired.charts[release], planned: time.Now()}
			state := c.releases[release]
			if (op.chart == nil) != removal || op.chart == nil && !desired.prune || op.chart != nil && op.chart.invalid {
				continue
			}
			err = errors.Join(err, c.sync(ctx, op, state))
			report.add(op, state)
			if left := state.notBefore.Sub(op.planned); left > 0 {
				next = min(cmp.Or(next, left), left)
			}
		}
	}
	c.cfg.Report(report.problems, report.others)
	c.trimCache(desired.chartSet)

	again, errSweep := c.sweep(ctx, desired)
	if again {
		next = min(cmp.Or(next, sweepInterval), sweepInterval)
	}
	return next, errors.Join(err, errSweep) // the sweep is independent of the steps
}

func compareNames(a, b types.NamespacedName) int { return cmp.Compare(a.String(), b.String()) }

// track gives a state to exactly the releases that exist, are desired or are being changed.
func (c *Controller) track(desired *desiredState, histories map[types.NamespacedName]history) {
	first := c.releases == nil
	if first {
		c.releases = map[types.NamespacedName]*releaseState{}
	}
	for _, release := range slices.Concat(slices.Collect(maps.Keys(histories)), slices.Collect(maps.Keys(desired.charts))) {
		if c.releases[release] == nil {
			c.releases[release] = &releaseState{}
		}
		if state := c.releases[release]; first || state.settled < 0 {
			state.settled = histories[release].last().number
		}
	}
	maps.DeleteFunc(c.releases, func(release types.NamespacedName, state *releaseState) bool {
		return state.cancel == nil && histories[release] == nil && desired.charts[release] == nil
	})
}

// sync plans the step of op, and starts it if it is due.
func (c *Controller) sync(ctx context.Context, op *operation, state *releaseState) (err error) {
	if op.chart != nil {
		if op.values, err = c.loadValues(ctx, op.chart); err != nil {
			if !op.planned.Before(state.notBefore) {
				state.fail(err)
			}
			return nil
		}
	}
	if state.digest != op.values.digest {
		state.digest, state.err, state.failures, state.notBefore = op.values.digest, nil, 0, time.Time{}
		if state.step == stepInstall || state.step == stepUpgrade || state.step == stepProve {
			state.cancel() // it may wait for minutes for what is no longer desired
		}
	}
	if state.step == stepProve && op.chart != nil {
		op.step = stepProve
		return c.markDocument(ctx, op)
	}
	if state.cancel != nil {
		return nil
	}

	last := op.history.last()
	op.step = planRemoval(op.history)
	if op.chart != nil {
		g := goal{digest: op.values.digest, installRetries: op.chart.retries(false), upgradeRetries: op.chart.retries(true)}
		g.overridesObstacles = op.chart.policy() == rollout.Always
		op.step = plan(g, op.history, last.number <= state.settled)
		if err := c.markDocument(ctx, op); err != nil {
			return err
		}
	}
	switch {
	case op.step == stepNone || op.step == stepWait:
		state.err, state.failures = nil, 0
	case c.mayStart(op, state):
		c.start(ctx, op, state)
	}
	return nil
}

// markDocument copies the document's exemption to the last revision, and forgets a
// failure once its edit has been undone, so that the edit can be made again.
func (c *Controller) markDocument(ctx context.Context, op *operation) error {
	last := op.history.last()
	if last.origin == "" || op.step == stepWait {
		return nil
	}
	f := last.failure
	if op.step == stepNone && f.Digest != op.values.digest {
		f = failure{}
	}
	return c.mark(ctx, op.release.Namespace, last, applier.Exempt(op.chart.doc.Meta()), f)
}

func (c *Controller) mayStart(op *operation, state *releaseState) bool {
	running := 0
	for release, other := range c.releases {
		if other.step == stepUninstall && release.Name == op.release.Name {
			return false
		}
		if other.cancel != nil && other.step != stepProve {
			running++
		}
	}
	firstRollback := op.step == stepRollback && state.err == nil
	hasRoom := running < maxRunning || op.step == stepProve
	return hasRoom && (firstRollback || !op.planned.Before(state.notBefore))
}

func (c *Controller) start(ctx context.Context, op *operation, state *releaseState) {
	c.cfg.Log.Info("starting an operation on a release", "op", op.step, "name", op.release.String())
	opCtx, cancel := context.WithCancel(ctx)
	op.failures = state.failures
	op.previous = state.previous
	state.step = op.step
	state.cancel = cancel
	c.running.Go(func() {
		err := op.run(opCtx)
		select {
		case c.results <- result{op.release, err, opCtx.Err() != nil}:
		case <-ctx.Done():
		}
	})
}
