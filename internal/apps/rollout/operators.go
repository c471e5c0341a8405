package rollout

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// operatorStorage describes a claim that a custom resource among the documents owns, such as the claim of a
// database cluster. It returns "" if there is none.
func (c *Cluster) operatorStorage(ctx context.Context, docs []manifest.Document) (string, error) {
	if !slices.ContainsFunc(docs, IsCustom) {
		return "", nil
	}
	claims, err := c.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("list claims: %w", err)
	}
	for _, d := range docs {
		if claim := c.claimOwnedBy(ctx, d, claims.Items); claim != nil {
			return "claim " + claim.Name, nil
		}
	}
	return "", nil
}

// claimOwnedBy returns one of the claims that the object of a document owns, or nil.
func (c *Cluster) claimOwnedBy(ctx context.Context, d manifest.Document, claims []v1.PersistentVolumeClaim) *v1.PersistentVolumeClaim {
	var elsewhere *v1.PersistentVolumeClaim
	byOwner := map[types.UID]*v1.PersistentVolumeClaim{}
	for i := range claims {
		claim := &claims[i]
		for _, ref := range claim.OwnerReferences {
			kind := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind)
			switch {
			case kind.GroupKind() != d.GVK.GroupKind() || ref.Name != d.Key.Name:
			case claim.Namespace == cmp.Or(d.Key.Namespace, manifest.DefaultNamespace):
				return claim
			default:
				elsewhere = claim
				byOwner[ref.UID] = claim
			}
		}
	}
	if elsewhere == nil || !IsCustom(d) {
		return nil
	}

	// Only a cluster-scoped object can own a claim of another namespace, and a document does not show its scope.
	uid, err := c.clusterScopedUID(ctx, d)
	if err != nil && !apierrors.IsNotFound(err) {
		return elsewhere // The edit may be what repairs the operator, so it proceeds as if there were data.
	}
	return byOwner[uid]
}

// clusterScopedUID returns the UID of the custom resource of a document, or "" if its kind is namespaced.
func (c *Cluster) clusterScopedUID(ctx context.Context, d manifest.Document) (types.UID, error) {
	get := func(into any, path ...string) error {
		request := c.Client.Discovery().RESTClient().Get().AbsPath("/apis", d.GVK.Group, d.GVK.Version).Suffix(path...)
		body, err := request.SetHeader("Accept", "application/json").DoRaw(ctx)
		if err != nil {
			return err
		}
		return json.Unmarshal(body, into)
	}

	var served metav1.APIResourceList
	if err := get(&served); err != nil {
		return "", err
	}
	i := slices.IndexFunc(served.APIResources, func(r metav1.APIResource) bool {
		return r.Kind == d.GVK.Kind && !r.Namespaced && !strings.Contains(r.Name, "/")
	})
	if i < 0 {
		return "", nil
	}

	var obj metav1.PartialObjectMetadata
	err := get(&obj, served.APIResources[i].Name, d.Key.Name)
	return obj.UID, err
}
