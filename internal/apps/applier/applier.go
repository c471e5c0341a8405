// Package applier reconciles the API with the manifest directory. It applies
// every document except Pods with server-side apply, reverts changes to the
// fields that a document sets, and prunes objects whose documents were removed,
// including while the agent was stopped. It finds the served kinds by discovery.
//
// A managed object carries [Label] and has [Manager] among its field managers. Both are required, because
// any client can copy a label. A backup tool copies both, so only an object with the mark for its name is
// pruned (marks.go). An object that existed before its document is adopted: pruning leaves it
// as it is (adopted.go). The applier detects drift by watching its own entry in an object's
// managedFields. An empty value takes no field from another manager (placeholders.go).
//
// Files go missing by accident, so pruning can be undone. It never deletes a
// claim that has a volume (guard.go, owners.go, ancestry.go). It deletes at once what runs,
// grants a permission or opens a port, and what its document would recreate
// exactly. Other objects are deleted after [Config.Remember], and for that long
// a deleted Service can return to its addresses (prune.go, tombstones.go). Helm's
// deletions follow the same rules (helm.go), and neither side deletes what the other
// has taken over (helmowner.go).
//
// If the API server rejects an edit, the last accepted version stays under
// management. A state file preserves it across restarts.
//
// Run reconciles in one goroutine, and starts one more for each watched
// resource. Watches only trigger a reconcile, which reads the current state from
// the API. An idle Applier sends no requests.
package applier

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
)

const (
	// Manager is the field manager of all applied objects.
	Manager = "holdfast-manifests"
	// Label marks managed objects. Its value is LabelValue or LabelAdopted.
	Label = wellknown.ManifestLabel
	// LabelValue marks an object that the Applier created.
	LabelValue = "folder"
	// LabelAdopted marks an object that existed before its document.
	LabelAdopted = "adopted"
	// FileAnnotation contains an object's file, relative to the manifest directory.
	FileAnnotation = "holdfast.dev/manifest-file"
	// MarkAnnotation contains a digest of the name and the store under which an object was applied.
	MarkAnnotation = "holdfast.dev/applied-as"
	// PruneAnnotation exempts an object from pruning if its value is "false".
	PruneAnnotation = "holdfast.dev/prune"
	// StampAnnotation contains the stamp of a pod template. See [Desired.Stamps].
	StampAnnotation = "holdfast.dev/config-digest"
)

// Config configures an Applier.
type Config struct {
	// API is a client configuration with full access. Required.
	API *rest.Config
	// Cache, if set, saves the lists of objects that have not changed.
	Cache cachedlist.Cache
	// StateFile, if set, persists the accepted documents. Its directory must
	// exist. It is written with mode 0600 because it contains Secrets.
	StateFile string
	// TombstoneFile, if set, persists what is remembered of missing documents.
	TombstoneFile string
	// Remember is how long a missing document can return to find its object as it
	// was. The default is 5 min.
	Remember time.Duration
	// Retry is the backoff after a failure, which doubles up to MaxRetry. The same
	// backoff limits how often one object is reverted. The defaults are 250 ms and
	// 1 min.
	Retry, MaxRetry time.Duration
	// Decrypt returns an encrypted document as JSON with its plaintext. Run requires it; without it,
	// DryRun skips such documents.
	Decrypt func(manifest.Document) ([]byte, error)
	// Log receives one line for each created, changed and pruned object. Required.
	Log *slog.Logger
	// Report receives all problems whenever they change. It is called from Run.
	// Required.
	Report func(problems []manifest.Problem)
	// Warn is like Report, for warnings. Required.
	Warn func(warnings []health.Problem)
}

func (c Config) withDefaults() Config {
	c.Remember = cmp.Or(c.Remember, 5*time.Minute)
	c.Retry = cmp.Or(c.Retry, 250*time.Millisecond)
	c.MaxRetry = cmp.Or(c.MaxRetry, time.Minute)
	return c
}

// An Applier applies documents to the API.
type Applier struct {
	cfg      Config
	typed    *kubernetes.Clientset
	metadata metadata.Interface
	dynamic  dynamic.Interface

	desired atomic.Pointer[Desired]
	// handedOver is set when Helm has handed an object over; see [Applier.DeleteForHelm]. The object's
	// kind may not be tracked, so the next reconcile searches all kinds.
	handedOver atomic.Bool
	wake       notify.Signal
	tombstones *tombstones
	marks      marks
	progress   atomic.Pointer[progress]
	reconciled notify.Signal

	// Owned by Run.
	accepted *acceptedSet
	applied  map[manifest.Key]applied
	// tracked contains the kinds that may have managed objects. It is nil until the
	// first reconcile, which searches all kinds.
	tracked map[schema.GroupKind]bool
	// labeled contains the objects with Label, as the last reconcile has read them.
	labeled map[types.UID]*object
	// retained contains the objects that the last pruning retained, so that each is logged only once.
	retained map[manifest.Key]bool
	// unlistedRemovals contains the removed documents whose objects pruning has not seen, because their kinds
	// cannot be listed.
	unlistedRemovals sets.Set[manifest.Key]
	problems         []manifest.Problem
	warnings         []health.Problem
}

// Desired is the input of a reconcile. Its keys are those of documents.
type Desired struct {
	Documents []manifest.Document
	// Stamps are added to the pod templates of workloads as [StampAnnotation], so a new stamp starts a rollout.
	Stamps map[manifest.Key]string
	// Frozen are the objects that are neither applied nor pruned, whether or not they have a document.
	Frozen sets.Set[manifest.Key]
	// RetainedKeys are the keys of ConfigMaps and Secrets that stay although their documents lack them.
	RetainedKeys map[manifest.Key][]string
	// Applications names the application of each document, for [Applier.RevertWarning].
	Applications map[manifest.Key]string
	// Prune deletes the objects that have no document, so Documents must be complete.
	Prune bool
}

// Equal reports whether two desired states have the same effect.
func (d Desired) Equal(o Desired) bool {
	return d.Prune == o.Prune &&
		slices.EqualFunc(d.Documents, o.Documents, manifest.Document.Equal) &&
		maps.Equal(d.Stamps, o.Stamps) &&
		maps.Equal(d.Applications, o.Applications) &&
		d.Frozen.Equal(o.Frozen) &&
		maps.EqualFunc(d.RetainedKeys, o.RetainedKeys, slices.Equal)
}

// New returns an Applier. It starts nothing.
func New(cfg Config) (*Applier, error) {
	a := &Applier{
		cfg:        cfg.withDefaults(),
		wake:       notify.NewSignal(),
		reconciled: notify.NewSignal(),
		accepted:   newAcceptedSet(cfg.StateFile),
		applied:    map[manifest.Key]applied{},

		unlistedRemovals: sets.New[manifest.Key](),
	}
	a.tombstones = loadTombstones(a.cfg)

	api := rest.CopyConfig(cfg.API)
	api.QPS = -1 // requests are sequential, which is limit enough
	// Otherwise every list of a deprecated kind, such as Endpoints, is logged.
	api.WarningHandlerWithContext = rest.NoWarnings{}
	client, err := rest.HTTPClientFor(api)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}

	a.typed, err = kubernetes.NewForConfigAndClient(api, client)
	if err != nil {
		return nil, fmt.Errorf("create the typed client: %w", err)
	}
	a.metadata, err = metadata.NewForConfigAndClient(api, client)
	if err != nil {
		return nil, fmt.Errorf("create the metadata client: %w", err)
	}
	a.dynamic, err = dynamic.NewForConfigAndClient(api, client)
	if err != nil {
		return nil, fmt.Errorf("create the dynamic client: %w", err)
	}
	return a, nil
}

// Update sets the desired state. It never blocks.
func (a *Applier) Update(desired Desired) {
	if old := a.desired.Load(); old == nil || !old.Equal(desired) {
		a.desired.Store(&desired)
		a.wake.Notify()
	}
}

// Defines reports whether the desired state has a document with a key. It is safe for concurrent use.
func (a *Applier) Defines(key manifest.Key) bool {
	desired := a.desired.Load()
	return desired != nil && slices.ContainsFunc(desired.Documents, func(d manifest.Document) bool { return d.Key == key })
}

// Documents returns the documents of the desired state, which the caller must not modify. known is false before the
// first Update. It is safe for concurrent use.
func (a *Applier) Documents() (docs []manifest.Document, known bool) {
	desired := a.desired.Load()
	if desired == nil {
		return nil, false
	}
	return desired.Documents, true
}

// Run reconciles from the first Update until ctx is done, and then returns nil.
// It fails if the state file was written by a newer release.
func (a *Applier) Run(ctx context.Context) error {
	if err := a.accepted.load(a.cfg.Log); err != nil {
		return err
	}
	a.marks.unmarked.Store(new(a.accepted.unmarked))
	var watches rungroup.Set[watchKey]
	defer watches.Stop()

	var retryDue, deadline <-chan time.Time
	for attempt := 1; ; attempt++ {
		select {
		case <-ctx.Done():
			return nil
		case <-a.wake:
			attempt = 1
		case <-retryDue:
		case <-deadline:
		}

		desired := a.desired.Load()
		if desired == nil {
			continue
		}
		r, err := a.reconcile(ctx, *desired)
		if ctx.Err() != nil {
			return nil
		}

		backoff := retry.Backoff(attempt, a.cfg.Retry, a.cfg.MaxRetry)
		retryDue = time.After(backoff)
		deadline = nil
		if err != nil {
			a.cfg.Log.Warn("cannot apply manifests", "err", err)
			continue
		}

		watches.Sync(ctx, maps.Keys(r.watches), a.runWatch)
		a.report(r.problems)
		a.warn(r.warnings)
		a.publishProgress(r)

		// A new CRD triggers a reconcile, but discovery may lag behind it. So a
		// missing kind is retried for a while, and not forever.
		awaitsKind := r.missingKind && backoff < a.cfg.MaxRetry
		if !r.needsRetry && !awaitsKind {
			retryDue = nil
		}
		if r.nextDeadline > 0 {
			deadline = time.After(r.nextDeadline)
		}
	}
}

// report publishes the problems if they changed. A problem that persists keeps
// its Since.
func (a *Applier) report(problems []manifest.Problem) {
	for i, p := range problems {
		if j := slices.IndexFunc(a.problems, manifest.SameAs(p)); j >= 0 {
			problems[i].Since = a.problems[j].Since
			continue
		}
		problems[i].Since = time.Now()
		a.cfg.Log.Warn("cannot apply a manifest", "problem", p.String())
	}
	if !slices.Equal(a.problems, problems) {
		a.problems = problems
		a.cfg.Report(slices.Clone(problems))
	}
}

// warn is like report, for warnings.
func (a *Applier) warn(warnings []health.Problem) {
	health.Sort(warnings)
	for i, w := range warnings {
		j := slices.IndexFunc(a.warnings, func(old health.Problem) bool { return old.Key() == w.Key() })
		if j >= 0 {
			warnings[i].Since = a.warnings[j].Since
			continue
		}
		warnings[i].Since = time.Now()
		a.cfg.Log.Warn("a manifest needs attention", "problem", w.String())
	}

	sameText := func(a, b health.Problem) bool { return a.String() == b.String() }
	if !slices.EqualFunc(a.warnings, warnings, sameText) {
		a.warnings = warnings
		a.cfg.Warn(slices.Clone(warnings))
	}
}
