package applier

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// The label that Helm gives to every object of a release.
const (
	helmLabel      = "app.kubernetes.io/managed-by"
	helmLabelValue = "Helm"
	// HelmSelector selects the objects of Helm releases.
	HelmSelector = helmLabel + "=" + helmLabelValue
)

// An Inventory compares the objects that a Helm release lists with those in the API.
type Inventory struct {
	// Missing, Terminating and Foreign contain keys as the release lists them. A foreign object exists,
	// but does not belong to the release.
	Missing, Terminating, Foreign []manifest.Key
	// Resources contains the API resources of the listed objects, as far as they are served.
	Resources []schema.GroupVersionResource
}

// InspectRelease looks the objects of a release up. The namespace of a key is ignored if its kind has none.
// It is safe for concurrent use.
func (a *Applier) InspectRelease(ctx context.Context, release types.NamespacedName, keys []manifest.Key) (Inventory, error) {
	s, err := a.newSession(ctx)
	if err != nil {
		return Inventory{}, err
	}
	var inventory Inventory
	for _, listed := range keys {
		res, isServed := s.resources[kindOf(listed)]
		if !isServed {
			if s.incomplete == nil {
				inventory.Missing = append(inventory.Missing, listed)
			}
			continue
		}
		if !slices.Contains(inventory.Resources, res.gvr) {
			inventory.Resources = append(inventory.Resources, res.gvr)
		}

		key := s.key(manifest.Document{Key: listed})
		obj, err := s.client(key).Get(ctx, key.Name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			inventory.Missing = append(inventory.Missing, listed)
		case err != nil:
			return Inventory{}, fmt.Errorf("get %s: %w", key, err)
		case obj.DeletionTimestamp != nil:
			inventory.Terminating = append(inventory.Terminating, listed)
		case ReleaseOf(obj) != release:
			inventory.Foreign = append(inventory.Foreign, listed)
		}
	}
	return inventory, nil
}

// ErrKindNotServed is the error for an object whose CRD or API version is gone.
var ErrKindNotServed = errors.New("the API server does not serve kind")

// CreateForHelm creates a missing object of a release as Helm would. serverSide must be true if the
// release uses server-side apply, or else the next upgrade conflicts with the object's fields. It is safe
// for concurrent use.
func (a *Applier) CreateForHelm(ctx context.Context, release types.NamespacedName, obj *unstructured.Unstructured, serverSide bool) error {
	s, err := a.newSession(ctx)
	if err != nil {
		return err
	}
	gvk := obj.GroupVersionKind()
	res := s.resources[gvk.GroupKind()]
	if !slices.Contains(res.versions, gvk.Version) {
		return fmt.Errorf("%w %q of %q", ErrKindNotServed, gvk.Kind, gvk.GroupVersion())
	}

	obj = obj.DeepCopy()
	if !res.namespaced {
		obj.SetNamespace("")
	}
	metadata := metav1.ObjectMeta{Labels: obj.GetLabels(), Annotations: obj.GetAnnotations()}
	metav1.SetMetaDataLabel(&metadata, helmLabel, helmLabelValue)
	metav1.SetMetaDataAnnotation(&metadata, releaseNameAnnotation, release.Name)
	metav1.SetMetaDataAnnotation(&metadata, releaseNamespaceAnnotation, release.Namespace)
	obj.SetLabels(metadata.Labels)
	obj.SetAnnotations(metadata.Annotations)

	gvr := gvk.GroupVersion().WithResource(res.gvr.Resource)
	client := s.dynamic.Resource(gvr).Namespace(obj.GetNamespace())
	if serverSide {
		_, err = client.Apply(ctx, obj.GetName(), obj, metav1.ApplyOptions{FieldManager: "helm"})
		return err
	}
	_, err = client.Create(ctx, obj, metav1.CreateOptions{FieldManager: "helm"})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}
