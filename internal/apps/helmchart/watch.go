package helmchart

import (
	"context"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A secretWatch signals changes of revisions, and of the Secrets that charts name.
type secretWatch struct {
	*Controller
	cancel context.CancelFunc // nil while it is inactive
}

// setActive starts or stops the watch. The Controller's Run waits for its goroutine.
func (w *secretWatch) setActive(ctx context.Context, active bool) {
	switch {
	case active && w.cancel == nil:
		ctx, cancel := context.WithCancel(ctx)
		w.cancel = cancel
		w.running.Go(func() { w.run(ctx) })
	case !active && w.cancel != nil:
		w.cancel()
		w.cancel = nil
	}
}

func (w *secretWatch) run(ctx context.Context) {
	type secret = *metav1.PartialObjectMetadata
	listwatch.New(listwatch.Config[secret]{
		Source: listwatch.Typed[secret](w.secrets),
		Sink: &listwatch.Funcs[secret]{
			Keep:      listwatch.DropManagedFields[secret],
			OnReplace: func([]secret) { w.onValuesChanged() },
			OnPut:     w.onChange,
			OnDelete:  w.onChange,
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}

func (w *secretWatch) onChange(secret *metav1.PartialObjectMetadata) {
	if secret.Labels["owner"] == "helm" {
		w.changed.Notify()
	}
	for _, ch := range w.desired.Load().charts {
		if ch.namespace() == secret.Namespace && ch.namesSecret(secret.Name) {
			w.onValuesChanged()
		}
	}
}

func (w *secretWatch) onValuesChanged() {
	w.inputChanged.Notify()
	w.valuesChanged.Notify()
}

func (c *chart) namesSecret(name string) bool {
	if name == c.spec.AuthSecret.Name || name == c.spec.DockerRegistrySecret.Name {
		return true
	}
	valuesSecrets := slices.Concat(c.spec.ValuesSecrets, c.config.ValuesSecrets)
	return slices.ContainsFunc(valuesSecrets, func(s valuesSecret) bool { return s.Name == name })
}

// objectWatches notice the deletion of the objects of releases. There is one watch for each resource.
type objectWatches struct {
	*Controller
	cancel map[schema.GroupVersionResource]context.CancelFunc
}

// update starts and stops watches, so that exactly the resources of the releases' objects are watched.
func (w *objectWatches) update(ctx context.Context) {
	next := map[schema.GroupVersionResource]context.CancelFunc{}
	for _, state := range w.releases {
		for _, resource := range state.objects.resources {
			next[resource] = w.cancel[resource]
		}
	}

	for resource, cancel := range w.cancel {
		if next[resource] == nil {
			cancel()
		}
	}

	for resource := range next {
		if next[resource] == nil {
			ctx, cancel := context.WithCancel(ctx)
			next[resource] = cancel
			w.running.Go(func() { w.watchObjects(ctx, resource) })
		}
	}
	w.cancel = next
}

func (c *Controller) watchObjects(ctx context.Context, resource schema.GroupVersionResource) {
	type object = *metav1.PartialObjectMetadata
	listwatch.New(listwatch.Config[object]{
		Source:        listwatch.Typed[object](c.metadata.Resource(resource)),
		LabelSelector: applier.HelmSelector,
		Sink: &listwatch.Funcs[object]{
			Keep: listwatch.DropManagedFields[object],
			OnReplace: func([]object) {
				c.deletions.addUnknown() // an object may have been deleted before the watch began
				c.changed.Notify()
			},
			OnPut: func(object) {},
			OnDelete: func(obj object) {
				if release := applier.ReleaseOf(obj); release.Name != "" {
					c.deletions.add(release, obj.Name)
					c.changed.Notify()
				}
			},
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}

// deletions records the releases that have lost an object since the last reconcile. It is safe for concurrent use.
type deletions struct {
	mu       sync.Mutex // guards the fields below
	releases []types.NamespacedName
	// names are the names of the deleted objects. Another release may list such an object too.
	names []string
	// unknown is set if a watch may have missed a deletion, so that any release may have lost an object.
	unknown bool
}

func (d *deletions) add(release types.NamespacedName, name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.names = append(d.names, name)
	if !slices.Contains(d.releases, release) {
		d.releases = append(d.releases, release)
	}
}

func (d *deletions) addUnknown() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unknown = true
}

func (d *deletions) take() (releases []types.NamespacedName, names []string, unknown bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	releases = d.releases
	names = d.names
	unknown = d.unknown
	d.releases = nil
	d.names = nil
	d.unknown = false
	return releases, names, unknown
}

// noteDeletions marks the objects of the affected releases for verification. A deletion is also the remedy
// for an immutable field, so it ends the backoff of a failed step.
func (r *round) noteDeletions() {
	releases, names, unknown := r.deletions.take()
	wasDeleted := func(key manifest.Key) bool { return slices.Contains(names, key.Name) }
	for release, state := range r.releases {
		isAffected := slices.Contains(releases, release)
		if isAffected || unknown || slices.ContainsFunc(state.objects.keys, wasDeleted) {
			state.objects.verified = false
		}
		if isAffected && state.err != nil {
			state.notBefore = time.Time{}
		}
	}
}
