package helmchart

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// secretResources returns the resource of Secrets, or none while there are no charts to watch it for.
func (d *desiredState) secretResources() []schema.GroupVersionResource {
	if len(d.charts) == 0 {
		return nil
	}
	return []schema.GroupVersionResource{corev1.SchemeGroupVersion.WithResource("secrets")}
}

// watchSecrets signals changes of revisions, and of the Secrets that charts name.
func (c *Controller) watchSecrets(ctx context.Context, resource schema.GroupVersionResource) {
	type secret = *metav1.PartialObjectMetadata
	listwatch.New(listwatch.Config[secret]{
		Source: listwatch.Typed[secret](c.metadata.Resource(resource)),
		Sink: &listwatch.Funcs[secret]{
			Keep:      listwatch.DropManagedFields[secret],
			OnReplace: func([]secret) { c.onValuesChanged() },
			OnPut:     c.onSecretChanged,
			OnDelete:  c.onSecretChanged,
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}

func (c *Controller) onSecretChanged(secret *metav1.PartialObjectMetadata) {
	if secret.Labels["owner"] == "helm" {
		c.changed.Notify()
	}
	for _, ch := range c.desired.Load().charts {
		if ch.namespace() == secret.Namespace && ch.namesSecret(secret.Name) {
			c.onValuesChanged()
		}
	}
}

func (c *Controller) onValuesChanged() {
	c.inputChanged.Notify()
	c.valuesChanged.Notify()
}

func (c *chart) namesSecret(name string) bool {
	if name == c.spec.AuthSecret.Name || name == c.spec.DockerRegistrySecret.Name {
		return true
	}
	valuesSecrets := slices.Concat(c.spec.ValuesSecrets, c.config.ValuesSecrets)
	return slices.ContainsFunc(valuesSecrets, func(s valuesSecret) bool { return s.Name == name })
}

// objectResources returns the resources of the objects of all releases.
func (c *Controller) objectResources() (resources []schema.GroupVersionResource) {
	for _, state := range c.releases {
		resources = append(resources, state.objects.resources...)
	}
	return resources
}

// watchObjects notices the deletion of the objects of releases.
func (c *Controller) watchObjects(ctx context.Context, resource schema.GroupVersionResource) {
	type object = *metav1.PartialObjectMetadata
	listwatch.New(listwatch.Config[object]{
		Source:        listwatch.Typed[object](c.metadata.Resource(resource)),
		LabelSelector: applier.HelmSelector,
		Sink: &listwatch.Funcs[object]{
			Keep: listwatch.DropManagedFields[object],
			OnReplace: func([]object) {
				c.deletions.add(deletedObject{}) // an object may have been deleted before the watch began
				c.changed.Notify()
			},
			OnPut: func(object) {},
			OnDelete: func(obj object) {
				if release := applier.ReleaseOf(obj); release.Name != "" {
					c.deletions.add(deletedObject{release, obj.Name})
					c.changed.Notify()
				}
			},
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}

// A deletedObject is an object that a release has lost. The zero value stands for any object of any release.
type deletedObject struct {
	release types.NamespacedName
	name    string
}

// deletions records the deleted objects since the last reconcile. It is safe for concurrent use.
type deletions struct {
	mu      sync.Mutex // guards the field below
	objects []deletedObject
}

func (d *deletions) add(object deletedObject) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.objects = append(d.objects, object)
}

func (d *deletions) take() []deletedObject {
	d.mu.Lock()
	defer d.mu.Unlock()
	objects := d.objects
	d.objects = nil
	return objects
}

// noteDeletions marks the objects of the affected releases for verification. A deletion is also the remedy
// for an immutable field, so it ends the backoff of a failed step.
func (r *round) noteDeletions() {
	for _, deleted := range r.deletions.take() {
		for release, state := range r.releases {
			// Another release may list the object too.
			isListed := slices.ContainsFunc(state.objects.keys, func(key manifest.Key) bool { return key.Name == deleted.name })
			if release == deleted.release || isListed || deleted == (deletedObject{}) {
				state.objects.verified = false
			}
			if release == deleted.release && state.err != nil {
				state.notBefore = time.Time{}
			}
		}
	}
}
