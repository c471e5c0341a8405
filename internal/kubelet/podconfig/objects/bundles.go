package objects

import (
	"context"
	"errors"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// ClusterTrustBundles are cached as a single list, because pods select them by signer and labels.

// errNoBundles is returned by TrustBundles when the API server does not serve the kind, as opposed
// to one bundle being missing.
var errNoBundles = errors.New("the API server does not serve ClusterTrustBundles of certificates.k8s.io/v1")

// TrustBundles returns all ClusterTrustBundles; see GetConfigMap.
func (s *Store) TrustBundles(ctx context.Context) (*certificatesv1.ClusterTrustBundleList, error) {
	list, err := get[*certificatesv1.ClusterTrustBundleList](ctx, s, podvolumes.TrustBundles)
	if apierrors.IsNotFound(err) {
		return nil, errNoBundles
	}
	return list, err
}

// bundlesClient returns the client for the list of all bundles.
func bundlesClient(typed kubeapi.ClusterTrustBundles) client {
	source := listwatch.Typed[object](typed)
	return client{
		get: func(ctx context.Context, options metav1.GetOptions) (runtime.Object, error) {
			var items []object
			if _, err := source.List(ctx, metav1.ListOptions{ResourceVersion: options.ResourceVersion}, func(o object) { items = append(items, o) }); err != nil {
				return nil, err
			}
			return bundles(items), nil
		},
		source: source,
	}
}

// bundles converts items to a list of bundles.
func bundles(items []object) *certificatesv1.ClusterTrustBundleList {
	list := &certificatesv1.ClusterTrustBundleList{}
	for _, item := range items {
		if b, ok := item.(*certificatesv1.ClusterTrustBundle); ok {
			b.ManagedFields = nil
			list.Items = append(list.Items, *b)
		}
	}
	return list
}

// bundleEvent applies a watch event to a copy of the list, because readers may still use the old list.
func (s *Store) bundleEvent(e *entry, what watch.EventType, bundle *certificatesv1.ClusterTrustBundle) {
	s.mu.Lock()
	before, _ := e.object.(*certificatesv1.ClusterTrustBundleList)
	s.mu.Unlock()
	after := &certificatesv1.ClusterTrustBundleList{}
	if before != nil {
		after.Items = slices.DeleteFunc(slices.Clone(before.Items), func(b certificatesv1.ClusterTrustBundle) bool { return b.Name == bundle.Name })
	}
	if what != watch.Deleted {
		bundle.ManagedFields = nil
		after.Items = append(after.Items, *bundle)
	}
	s.update(e, after)
}
