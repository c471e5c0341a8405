package applier

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// IsHook reports whether an object is a hook of a Helm chart.
func IsHook(obj metav1.Object) bool {
	_, ok := obj.GetAnnotations()[hookAnnotation]
	return ok
}

// isInstallHook reports whether an object is a hook that runs at an installation but not at an upgrade.
// Charts generate their passwords in such hooks.
func isInstallHook(obj *object) bool {
	events := strings.ToLower(obj.Annotations[hookAnnotation])
	return strings.Contains(events, "install") && !strings.Contains(events, "upgrade")
}

// hasDataSince reports whether a claim exists that may have been initialized with a hook's Secret. The
// claims of a StatefulSet may not name their release. So a claim also counts if it has no other owner and
// is not older than the Secret.
func (s session) hasDataSince(ctx context.Context, secret *object, d HelmDeletion) (bool, error) {
	if slices.Contains(d.Claims, hostData) {
		return true, nil
	}
	claims, err := s.list(ctx, claimKind, secret.Namespace)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(claims, func(claim object) bool {
		release := ReleaseOf(&claim)
		isListed := slices.Contains(d.Claims, claim.Namespace+"/"+claim.Name)
		if release == d.Release || isListed {
			return true
		}

		hasOtherRelease := release.Name != ""
		hasOtherOwner := hasOtherRelease || isManaged(&claim) || isEphemeral(&claim)
		isRetained := isHandedOver(&claim) || !hasOtherOwner
		predatesSecret := claim.CreationTimestamp.Before(&secret.CreationTimestamp)
		return isRetained && !predatesSecret
	}), nil
}

// hasDocument reports whether an object is managed, and its document is in the manifest directory.
func (s session) hasDocument(key manifest.Key, obj *object) bool {
	desired := s.desired.Load()
	if desired == nil {
		return isManaged(obj) && !isHandedOver(obj) // the directory has not been read yet
	}
	isDefined := slices.ContainsFunc(desired.Documents, func(d manifest.Document) bool { return s.key(d) == key })
	return isDefined && isManaged(obj)
}

// leaveToDocument makes a document the owner of an object that Helm would delete, so that the object is
// pruned with the document. After the removal of a whole release, the object retains Helm's annotations,
// and the release can have it back when the chart returns.
func (s session) leaveToDocument(ctx context.Context, key manifest.Key, obj *object, d HelmDeletion) error {
	metadata := map[string]any{"uid": obj.UID, "labels": map[string]string{Label: LabelValue}}
	if !d.Uninstall && !storesData(kindOf(key)) {
		metadata["annotations"] = map[string]any{releaseNameAnnotation: nil, releaseNamespaceAnnotation: nil}
	}
	if err := s.patchMetadata(ctx, key, metadata); err != nil {
		return err
	}
	s.cfg.Log.Info("a document has taken an object over from a Helm release", "object", key.String(), "name", d.Release.String())
	return nil
}

// yieldToRelease stops managing an object without a document if a Helm release has taken it over, and
// reports whether it has. The object retains all its fields, since Helm does not send those that it
// finds with the right value.
func (r *round) yieldToRelease(ctx context.Context, key manifest.Key, obj *object) (bool, error) {
	release := ReleaseOf(obj)
	if release.Name == "" || isHandedOver(obj) {
		return false, nil
	}
	revisions, err := r.ownerRevisions(ctx, key, obj)
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(revisions, isCurrentRevision) {
		return false, nil
	}

	isOwnEntry := func(m metav1.ManagedFieldsEntry) bool { return m.Manager == Manager }
	managers := slices.DeleteFunc(slices.Clone(obj.ManagedFields), isOwnEntry)
	err = r.patchMetadata(ctx, key, map[string]any{
		"resourceVersion": obj.ResourceVersion,
		"labels":          map[string]any{Label: nil},
		"annotations":     map[string]any{FileAnnotation: nil, MarkAnnotation: nil},
		"managedFields":   managers,
	})
	if err != nil {
		return false, err
	}

	r.tombstones.forget(key)
	r.cfg.Log.Info("a Helm release has taken an object over from a document", "object", key.String(), "name", release.String())
	return true, nil
}

// ownerRevisions returns the revisions of the release that an object names, as far as they can own the object.
func (s session) ownerRevisions(ctx context.Context, key manifest.Key, obj *object) ([]object, error) {
	release := ReleaseOf(obj)
	if release.Name == "" {
		return nil, nil
	}
	secrets := s.metadata.Resource(s.resources[secretKind].gvr).Namespace(release.Namespace)
	list, err := secrets.List(ctx, metav1.ListOptions{LabelSelector: helmrecord.OwnerSelector(release, key.Namespace)})
	if err != nil {
		return nil, err
	}

	// A user who may not write a Role or a RoleBinding could still create the release that its old annotations name,
	// and so keep the permissions that the owner revokes.
	precedesAnnotation := func(revision object) bool { return isAnnotatedSince(obj, revision.CreationTimestamp) }
	if key.Group == rbacv1.GroupName && !slices.ContainsFunc(list.Items, precedesAnnotation) {
		return slices.DeleteFunc(list.Items, func(revision object) bool { return helmrecord.IsUntrusted(&revision) }), nil
	}
	return list.Items, nil
}

// isAnnotatedSince reports whether a client other than the Applier has written the name of an object's release, and
// has written the object at or after a time.
func isAnnotatedSince(obj *object, since metav1.Time) bool {
	annotation := fieldpath.MakePathOrDie("metadata", "annotations", releaseNameAnnotation)
	return slices.ContainsFunc(obj.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		isRecent := m.Manager != Manager && m.Time != nil && !m.Time.Before(&since)
		return isRecent && m.FieldsV1 != nil && parseFields(m.FieldsV1.GetRawString()).Has(annotation)
	})
}

// isCurrentRevision reports whether a revision shows that its release is installed.
func isCurrentRevision(revision object) bool {
	return !slices.Contains([]string{"uninstalling", "uninstalled", "superseded"}, revision.Labels["status"])
}

// GiveToRelease marks an object so that Helm accepts it as part of a release. If resourceVersion is set, the
// object must be at that version. It is safe for concurrent use.
func (a *Applier) GiveToRelease(ctx context.Context, key manifest.Key, resourceVersion string, release types.NamespacedName) error {
	s, err := a.newSession(ctx)
	if err != nil {
		return err
	}
	patch, err := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{
		ResourceVersion: resourceVersion,
		Labels:          map[string]string{helmLabel: helmLabelValue},
		Annotations:     map[string]string{releaseNameAnnotation: release.Name, releaseNamespaceAnnotation: release.Namespace},
	}})
	if err != nil {
		return err
	}

	if _, err := s.client(key).Patch(ctx, key.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "helm"}); err != nil {
		return fmt.Errorf("adopt %s: %w", key, err)
	}
	a.cfg.Log.Info("a release has adopted an object", "name", release.String(), "object", key.String())
	return nil
}
