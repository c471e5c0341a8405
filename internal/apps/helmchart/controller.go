package helmchart

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// Config configures a Controller. All fields are required.
type Config struct {
	// API is a client configuration with full access.
	API *rest.Config
	// Applier applies the rules of the manifest directory to the objects of releases.
	Applier *applier.Applier
	// FindHelm returns the path of Helm. It is not called while there is nothing to do.
	FindHelm func() (string, error)
	// LookupLocal resolves the chart repositories that are Services, or names in the DNS settings.
	LookupLocal LocalLookup
	// CacheDir contains downloaded charts, and WorkDir contains temporary files with credentials.
	// Both are created when they are needed.
	CacheDir, WorkDir string
	// StateFile names the releases that the Controller manages, and may remove.
	StateFile string
	// Cluster and Parser inspect hooks and decode the objects of releases.
	Cluster *rollout.Cluster
	Parser  *manifest.Parser
	// RepairRestrictions creates the deleted policies and quotas of a release again, like its other objects.
	RepairRestrictions bool
	// Report receives all problems after each reconcile. The problems in others have a code and a
	// severity, and may have log lines. Report is called from Run.
	Report func(problems []manifest.Problem, others []health.Problem)
	// Log receives the start and the result of each Helm command.
	Log *slog.Logger
}

// A Controller installs, upgrades and removes Helm releases.
type Controller struct {
	cfg       Config
	transport http.RoundTripper
	core      corev1client.CoreV1Interface
	metadata  metadata.Interface
	secrets   metadata.Getter

	desired atomic.Pointer[desiredState]
	// changed signals a new revision or a deleted object, and inputChanged an edit of a document or Secret.
	changed, inputChanged     notify.Signal
	results                   chan result
	reconciled, valuesChanged notify.Signal
	statuses                  atomic.Pointer[map[string]Status]
	// renderings limits the Helm processes of Render.
	renderings   *semaphore.Weighted
	cleanWorkDir sync.Once
	repositories remote.Gate
	deletions    deletions
	managed      *managedReleases

	// The fields below are owned by Run.

	releases map[types.NamespacedName]*releaseState // nil before the first reconcile
	// unusedSince maps each archive in CacheDir that no chart uses to the time when that was noticed.
	unusedSince map[string]time.Time
	running     sync.WaitGroup
}

type desiredState struct {
	chartSet
	// docs are the documents of all kinds.
	docs  []manifest.Document
	goals map[string]Goal
	prune bool
}

// New returns a Controller. It starts nothing. It fails if its state file was written by a newer release.
func New(cfg Config) (*Controller, error) {
	api := rest.CopyConfig(cfg.API)
	api.QPS = -1                                      // no client-side rate limit
	api.WarningHandlerWithContext = rest.NoWarnings{} // a release may have deprecated kinds
	client, err := rest.HTTPClientFor(api)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}

	core, err := corev1client.NewForConfigAndClient(api, client)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}

	meta, err := metadata.NewForConfigAndClient(api, client)
	if err != nil {
		return nil, fmt.Errorf("create the metadata client: %w", err)
	}

	c := &Controller{
		cfg:           cfg,
		transport:     client.Transport,
		core:          core,
		metadata:      meta,
		secrets:       meta.Resource(corev1.SchemeGroupVersion.WithResource("secrets")),
		changed:       notify.NewSignal(),
		inputChanged:  notify.NewSignal(),
		results:       make(chan result),
		reconciled:    notify.NewSignal(),
		valuesChanged: notify.NewSignal(),
		renderings:    semaphore.NewWeighted(maxRunning),
		managed:       newManagedReleases(cfg.StateFile),
	}
	c.desired.Store(&desiredState{})
	c.statuses.Store(&map[string]Status{})

	// The API may call Manages before Run has started.
	if err := c.managed.load(); errors.Is(err, statefile.ErrNewer) {
		return nil, err
	} else if err != nil {
		cfg.Log.Warn("cannot read the list of managed releases; a release without a file may stay installed", "err", err)
	}
	return c, nil
}

// Update sets the documents of all applications, and the goals of their releases. It never blocks. If prune is
// true, the releases that have no document are uninstalled, so docs must be complete.
func (c *Controller) Update(docs []manifest.Document, goals map[string]Goal, prune bool) {
	if !slices.ContainsFunc(docs, IsDocument) {
		docs = nil // a node without charts is not woken by the edits of other files
	}
	old := c.desired.Load()
	if old.prune == prune && reflect.DeepEqual(old.goals, goals) && slices.EqualFunc(old.docs, docs, manifest.Document.Equal) {
		return
	}
	c.desired.Store(&desiredState{chartSet: newChartSet(docs), docs: docs, goals: goals, prune: prune})
	c.inputChanged.Notify()
}

// OnImagesImported repeats the installations whose hooks may have lacked an image.
func (c *Controller) OnImagesImported() {
	if len(c.desired.Load().charts) > 0 {
		c.inputChanged.Notify()
	}
}

// Run reconciles from the first Update until ctx is done, and then stops Helm and returns nil.
func (c *Controller) Run(ctx context.Context) error {
	c.cleanWorkDir.Do(c.removeWorkDir)
	defer c.running.Wait()
	var secrets, objects rungroup.Set[schema.GroupVersionResource]
	defer secrets.Stop()
	defer objects.Stop()
	var due <-chan time.Time
	failures := 0
	for {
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

		r := &round{Controller: c, desired: c.desired.Load(), now: time.Now()}
		secrets.Sync(ctx, slices.Values(r.desired.secretResources()), c.watchSecrets)
		if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot reconcile Helm releases", "err", err)
			failures++
			r.wakeAfter(retry.Backoff(failures, minBackoff, time.Minute))
		} else {
			failures = 0
		}
		objects.Sync(ctx, slices.Values(c.objectResources()), c.watchObjects)

		due = nil
		if r.next > 0 {
			due = time.After(r.next)
		}
	}
}

// removeWorkDir removes the workspaces that an earlier agent has left.
func (c *Controller) removeWorkDir() {
	if err := filetree.Remove(c.cfg.WorkDir); err != nil {
		c.cfg.Log.Warn("cannot remove Helm's temporary files", "dir", c.cfg.WorkDir, "err", err)
	}
}
