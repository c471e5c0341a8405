package applier

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Helm's annotations.
const (
	releaseNameAnnotation      = "meta.helm.sh/release-name"
	releaseNamespaceAnnotation = "meta.helm.sh/release-namespace"
	hookAnnotation             = "helm.sh/hook"
)

// claimsAnnotation marks an object that was handed over: Helm wanted to delete it, and it became a managed
// object without a document instead. The value lists the claims that the object must outlive, as
// NAMESPACE/NAME, separated by commas.
const claimsAnnotation = "holdfast.dev/release-claims"

func isHandedOver(obj *object) bool {
	return metav1.HasAnnotation(obj.ObjectMeta, claimsAnnotation)
}

// ReleaseOf returns the Helm release that an object's annotations name, or zero. Any user can write them, and
// callers put the result into request paths and label selectors, so it is zero unless such a release can exist.
func ReleaseOf(obj metav1.Object) types.NamespacedName {
	annotations := obj.GetAnnotations()
	release := types.NamespacedName{Namespace: annotations[releaseNamespaceAnnotation], Name: annotations[releaseNameAnnotation]}
	if release.Name == "" || len(validation.IsValidLabelValue(release.Name)) > 0 || len(validation.IsDNS1123Label(release.Namespace)) > 0 {
		return types.NamespacedName{}
	}
	return release
}

// A HelmDeletion is Helm's request to delete an object of a release.
type HelmDeletion struct {
	Resource        schema.GroupResource
	Namespace, Name string
	Release         types.NamespacedName
	// Claims is the result of [Applier.ReleaseClaims] before Helm started.
	Claims []string
	// Uninstall is whether the whole release is being removed.
	Uninstall bool
	// Created is whether the same Helm command has created the object.
	Created bool
	// Irreplaceable is whether the object existed before the upgrade that is being rolled back, and no other
	// release would create it again.
	Irreplaceable bool
}

// DeleteForHelm deletes an object under the rules of pruning, and waits until a
// workload, pod or hook is gone. An object that must be retained is handed over: it becomes
// a managed object without a document, which Run prunes when nothing needs it any
// more. An object that the release no longer owns is left to its owner. It is safe for concurrent use.
func (a *Applier) DeleteForHelm(ctx context.Context, d HelmDeletion) error {
	s, err := a.newSession(ctx)
	if err != nil {
		return err
	}
	kind, ok := s.kindFor(d.Resource)
	if !ok {
		return apierrors.NewNotFound(d.Resource, d.Name)
	}
	key := manifest.Key{Group: kind.Group, Kind: kind.Kind, Namespace: d.Namespace, Name: d.Name}

	var uid types.UID
	for attempt := 1; ; attempt++ {
		obj, err := s.client(key).Get(ctx, key.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if uid != "" && obj.UID != uid {
			return nil // another owner has created an object of the same name
		}
		uid = obj.UID

		err = s.deleteForHelm(ctx, key, obj, d)
		isRetriable := errors.Is(err, errPending) || apierrors.IsConflict(err)
		if !isRetriable {
			return err
		}

		backoff := retry.Backoff(attempt, a.cfg.Retry, 4*a.cfg.Retry)
		if !retry.Sleep(ctx, backoff) {
			return fmt.Errorf("delete %s: %w", key, context.Cause(ctx))
		}
	}
}

// deleteForHelm is one attempt of [Applier.DeleteForHelm]. It returns errPending if the caller must repeat
// the attempt.
func (s session) deleteForHelm(ctx context.Context, key manifest.Key, obj *object, d HelmDeletion) error {
	kind := kindOf(key)
	isHook := IsHook(obj)
	isSecret := kind == secretKind && !isToken(kind, obj)
	isEarlierInstallHook := isInstallHook(obj) && !d.Created
	if isSecret && isEarlierInstallHook {
		hasData, err := s.hasDataSince(ctx, obj, d)
		if err != nil {
			return err
		}
		if hasData {
			s.cfg.Log.Info("retaining a hook's Secret, which may have the password of retained data", "object", key.String())
			return nil
		}
	}

	isTerminating := obj.DeletionTimestamp != nil
	if !isHook {
		if ReleaseOf(obj) != d.Release {
			s.cfg.Log.Info("retaining an object that the Helm release no longer owns", "object", key.String())
			return nil
		}
		if s.hasDocument(key, obj) && !isTerminating {
			return s.leaveToDocument(ctx, key, obj, d)
		}
	}

	isPlainSecret := isSecret && !isHook
	mayNeedPassword := d.Uninstall || len(d.Claims) > 0
	switch {
	case Exempt(obj), storesData(kind) && isHook:
		s.cfg.Log.Info("retaining an object that Helm would delete", "object", key.String())
		return nil
	case storesData(kind):
		return s.handOver(ctx, key, obj, nil)
	case d.Irreplaceable:
		s.cfg.Log.Info("retaining an object that a failed upgrade has taken over", "object", key.String())
		return nil
	case isPlainSecret && mayNeedPassword:
		return s.handOver(ctx, key, obj, d.Claims)
	}

	if !isTerminating {
		if err := s.delete(ctx, key, obj); err != nil {
			return err
		}
	}
	runsPods := isWorkload(kind) || kind == podKind
	if runsPods || isHook {
		return errPending // the caller waits until the object is gone
	}
	return nil
}

// handOver makes obj a managed object without a document. Pruning retains the object while one of the
// claims exists.
func (s session) handOver(ctx context.Context, key manifest.Key, obj *object, claims []string) error {
	if isManaged(obj) && !isHandedOver(obj) {
		return nil // Run prunes it, and an apply would remove the fields of its former document
	}

	marked := &unstructured.Unstructured{}
	marked.SetGroupVersionKind(s.resources[kindOf(key)].gvr.GroupVersion().WithKind(key.Kind))
	marked.SetName(key.Name)
	marked.SetUID(obj.UID)
	marked.SetLabels(map[string]string{Label: LabelValue})
	marked.SetAnnotations(map[string]string{claimsAnnotation: strings.Join(claims, ","), MarkAnnotation: s.marks.of(key.Namespace, key.Name)})
	if _, err := serverSideApply(ctx, s.client(key), marked); err != nil {
		return err
	}

	s.handedOver.Store(true)
	s.wake.Notify()
	return nil
}

// checkRelease returns the reason to retain an object that Helm has handed over, or "". The object is
// retained while a release of the same name exists, because that release may use it again. It is also
// retained while one of the release's claims exists.
func (r *round) checkRelease(ctx context.Context, key manifest.Key, obj *object) (reason string, err error) {
	if !isHandedOver(obj) {
		return "", nil
	}
	release := ReleaseOf(obj)
	revisions, err := r.ownerRevisions(ctx, key, obj)
	if err != nil {
		return "", err
	}
	if len(revisions) > 0 {
		r.tombstones.forget(key)
		r.watch(secretKind, deletion)
		return fmt.Sprintf("Helm release %s exists", release), nil
	}

	claims, err := r.list(ctx, claimKind, "")
	if err != nil {
		return "", err
	}
	releaseClaims := strings.Split(obj.Annotations[claimsAnnotation], ",")
	if slices.Contains(releaseClaims, hostData) {
		return fmt.Sprintf("Helm release %s has left data in a host directory", release), nil
	}
	for _, claim := range claims {
		name := claim.Namespace + "/" + claim.Name
		if slices.Contains(releaseClaims, name) {
			r.watch(claimKind, deletion)
			return fmt.Sprintf("claim %s of Helm release %s exists", name, release), nil
		}
	}
	return "", nil
}

// kindFor returns the kind of a resource.
func (c catalog) kindFor(resource schema.GroupResource) (schema.GroupKind, bool) {
	for kind, res := range c.resources {
		if res.gvr.GroupResource() == resource {
			return kind, true
		}
	}
	return schema.GroupKind{}, false
}
