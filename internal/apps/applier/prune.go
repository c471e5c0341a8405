package applier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// stopTimeout is how long the pods of a deleted workload may take to stop before that is a problem.
const stopTimeout = 5 * time.Minute

// Exempt reports whether [PruneAnnotation] exempts an object from pruning. Any value but "true" exempts
// it, so a misspelled "false" does too.
func Exempt(obj metav1.Object) bool {
	value, ok := obj.GetAnnotations()[PruneAnnotation]
	return ok && value != "true"
}

// prune deletes the managed objects that have no document. An adopted object is released instead of
// deleted.
func (r *round) prune(ctx context.Context) {
	var keys []manifest.Key
	for key, obj := range r.live {
		_, isDesired := r.desired[key]
		if !isDesired && !r.frozen.Has(key) && obj.DeletionTimestamp == nil {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b manifest.Key) int {
		byReverseKind := compareKinds(kindOf(b), kindOf(a))
		byName := cmp.Compare(a.String(), b.String())
		return cmp.Or(byReverseKind, byName)
	})

	retained := map[manifest.Key]bool{}
	for _, key := range keys {
		r.shared = r.shared.forKind(kindOf(key))
		reason, err := r.pruneOne(ctx, key, r.live[key])
		if err != nil {
			r.shared = nil // The attempt may have changed the listed objects.
		}
		switch {
		case errors.Is(err, errPending), apierrors.IsConflict(err):
			r.needsRetry = true
		case err != nil:
			r.pruneFailed(key, err)
		case reason != "":
			retained[key] = true
			if !r.retained[key] {
				r.cfg.Log.Info("retaining an object that was removed from the manifest directory", "object", key.String(), "reason", reason)
			}
		}
	}
	r.retained, r.shared = retained, nil

	for key := range r.unlistedRemovals {
		r.pruneFailed(key, r.unlisted[kindOf(key)])
	}

	exists := func(key manifest.Key) bool { return r.live[key] != nil || r.unlisted[kindOf(key)] != nil }
	if next := r.tombstones.expire(exists); next > 0 {
		r.wakeAfter(next)
	}
}

// pruneFailed warns that an object has outlived its document, and requests a retry.
func (r *round) pruneFailed(key manifest.Key, err error) {
	r.needsRetry = true
	r.warnings = append(r.warnings, health.Problem{
		Code: health.PruneFailed, Severity: health.Warning,
		Object:  health.Object{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name},
		Message: "it is no longer in the manifests, but cannot be pruned: " + err.Error(),
		Hint:    "remove the cause, and the node tries again; deleting the object with kubectl instead also erases the claims that it owns",
	})
}

// pruneOne prunes an object, or returns the reason to retain it.
func (r *round) pruneOne(ctx context.Context, key manifest.Key, obj *object) (reason string, err error) {
	switch {
	case Exempt(obj):
		return "it has the annotation " + PruneAnnotation, nil
	case obj.Labels[Label] == LabelAdopted:
		return "", r.release(ctx, key, obj)
	}

	if isTakenOver, err := r.yieldToRelease(ctx, key, obj); isTakenOver || err != nil {
		return "", err
	}
	if reason, err := r.checkRelease(ctx, key, obj); reason != "" || err != nil {
		return reason, err
	}
	if reason, err := r.checkData(ctx, key, obj); reason != "" || err != nil {
		return reason, err
	}
	if reason, err := r.checkAdoptedUsers(ctx, key); reason != "" || err != nil {
		return reason, err
	}

	awaits, err := r.awaitsDocument(ctx, key, obj)
	if err != nil {
		return "", err
	}
	if awaits {
		if left := r.tombstones.start(key); left > 0 {
			r.wakeAfter(left)
			return fmt.Sprintf("its document may return; it is deleted in %v", left.Round(time.Second)), nil
		}
	}
	return "", r.delete(ctx, key, obj)
}

// awaitsDocument reports whether the deletion of an object waits for [Config.Remember], in case its
// document returns. The object must contain state that its document would not recreate. It must also run
// no pod and grant no access.
func (r *round) awaitsDocument(ctx context.Context, key manifest.Key, obj *object) (bool, error) {
	kind := kindOf(key)
	switch {
	case kind == jobKind:
		job, err := r.typed.BatchV1().Jobs(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
		return err == nil && workloads.Outcome(job) != nil, err
	case isWorkload(kind), grantsAccess(kind), isToken(kind, obj):
		return false, nil
	case !writtenByOthers(kind, obj):
		return false, nil
	}
	active, err := r.descendantsOf(key, obj).find(ctx, obj.Namespace, podKind, serviceKind, roleBindingKind)
	return len(active) == 0, err
}

// isToken reports whether an object is the Secret of a service account token.
func isToken(kind schema.GroupKind, obj *object) bool {
	return kind == secretKind && obj.Annotations[corev1.ServiceAccountNameKey] != ""
}

// writtenByOthers reports whether another client has set a field of an object. A
// status counts only for a custom resource, where it shows that an operator acts on it.
func writtenByOthers(kind schema.GroupKind, obj *object) bool {
	isCustom := strings.Contains(kind.Group, ".") && !strings.HasSuffix(kind.Group, ".k8s.io")
	return slices.ContainsFunc(obj.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		counts := m.Subresource == "" || isCustom
		return m.Manager != Manager && counts
	})
}

// Delete deletes an object, but none of the claims that depend on it, and waits until the object and its
// pods are gone. Run creates the object again unless it is frozen. Delete is safe for concurrent use.
func (a *Applier) Delete(ctx context.Context, key manifest.Key) error {
	s, err := a.newSession(ctx)
	if err != nil {
		return err
	}

	for {
		obj, err := s.client(key).Get(ctx, key.Name, metav1.GetOptions{})
		if err == nil && obj.DeletionTimestamp == nil {
			err = s.delete(ctx, key, obj)
		}
		switch {
		case apierrors.IsNotFound(err):
			return nil
		case err != nil && !errors.Is(err, errPending) && !apierrors.IsConflict(err):
			return fmt.Errorf("delete %s: %w", key, err)
		case !retry.Sleep(ctx, a.cfg.Retry):
			return fmt.Errorf("delete %s: %w", key, context.Cause(ctx))
		}
	}
}

// delete deletes an object, but none of the claims that depend on it. A workload
// remains until its pods have stopped, so that a caller can wait for them.
func (s session) delete(ctx context.Context, key manifest.Key, obj *object) error {
	if err := s.detachData(ctx, key, obj); err != nil {
		return err
	}
	if err := s.rememberAllocations(ctx, key); err != nil {
		return err
	}

	opts := metav1.DeleteOptions{
		Preconditions:     &metav1.Preconditions{UID: &obj.UID},
		PropagationPolicy: new(metav1.DeletePropagationBackground),
	}
	if isWorkload(kindOf(key)) {
		opts.PropagationPolicy = new(metav1.DeletePropagationForeground)
	}
	if storesData(kindOf(key)) {
		opts.Preconditions.ResourceVersion = &obj.ResourceVersion // it may have been bound since
	}

	err := s.client(key).Delete(ctx, key.Name, opts)
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	s.cfg.Log.Info("deleted an object that was removed from the manifest directory or its release", "object", key.String())
	return nil
}

// WillPrune reports whether a workload is to be deleted because its document is gone. It fails before the first
// reconcile. It is safe for concurrent use.
func (a *Applier) WillPrune(key manifest.Key, obj *metav1.PartialObjectMetadata) (bool, error) {
	if labelFor(obj) != LabelValue || Exempt(obj) {
		return false, nil
	}
	desired := a.desired.Load()
	if desired == nil || a.marks.store.Load() == nil {
		return false, errors.New("the manifests have not been read yet")
	}
	isDefined := slices.ContainsFunc(desired.Documents, func(d manifest.Document) bool { return d.Key == key })
	return !isDefined && !desired.Frozen.Has(key) && a.marks.isOriginal(obj), nil
}
