package applier

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

var (
	// errDeleting is returned for a terminating object, which is pointless to update.
	errDeleting = errors.New("the object is being deleted; it is created again once it is gone")
	// errPending is returned while a controller has yet to finish a step that must come first.
	errPending = errors.New("waiting for a controller")
)

// applied records the last successful apply of an object.
type applied struct {
	doc manifest.Document
	// fields is the result of ownedFields after the apply.
	fields       string
	autoscaled   bool
	recreates    bool
	stamp        string
	retainedKeys []string
	at           time.Time
	// reverts counts the recent applies of an unchanged document. Each of them undid a change or a
	// deletion by another client.
	reverts int
	// contest is the field that the last revert restored.
	contest contest
}

// ensure applies a document unless its object is known to match it.
func (r *round) ensure(ctx context.Context, key manifest.Key, d manifest.Document) error {
	last := r.applied[key]
	live := r.live[key]
	if r.autoscaled[key] {
		r.watch(autoscalerKind, deletion)
	}

	if err := r.planStrategy(ctx, key, d); err != nil {
		return err
	}

	reverts := 0
	sameDocument := bytes.Equal(last.doc.Written, d.Written) && last.doc.File == d.File
	sameSettings := last.autoscaled == r.autoscaled[key] && last.recreates == r.recreates[key] &&
		last.stamp == r.stamps[key] && slices.Equal(last.retainedKeys, r.retainedKeys[key])
	if sameDocument && sameSettings {
		exists := live != nil && live.DeletionTimestamp == nil
		isIntact := exists && ownedFields(live) == last.fields
		if r.unlisted[kindOf(key)] != nil || isIntact {
			return nil
		}

		// Back off, in case a controller keeps changing the same field.
		elapsed := time.Since(last.at)
		if last.reverts > 0 && elapsed < retry.Backoff(last.reverts, r.cfg.Retry, r.cfg.MaxRetry) {
			r.needsRetry = true
			return nil
		}
		reverts = 1
		if elapsed < r.revertWindow() {
			reverts += last.reverts
		}
	}

	fields, err := r.apply(ctx, key, d)
	if err != nil {
		return err
	}

	record := applied{
		doc: d, fields: fields, at: time.Now(), reverts: reverts,
		autoscaled: r.autoscaled[key], recreates: r.recreates[key], stamp: r.stamps[key], retainedKeys: r.retainedKeys[key],
	}
	if reverts > 0 && live != nil {
		record.contest = findContest(live, fields)
	}
	r.applied[key] = record
	return nil
}

// apply applies a document and returns the fields that Manager then owns.
func (r *round) apply(ctx context.Context, key manifest.Key, d manifest.Document) (fields string, err error) {
	gvr := d.GVK.GroupVersion().WithResource(r.resources[kindOf(key)].gvr.Resource)
	old, err := r.metadata.Resource(gvr).Namespace(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return r.create(ctx, gvr, key, d)
	case err != nil:
		return "", err
	case old.DeletionTimestamp == nil:
		return r.update(ctx, gvr, key, d, old)
	}

	awaitsDependents := slices.Contains(old.Finalizers, metav1.FinalizerDeleteDependents)
	isOverdue := time.Since(old.DeletionTimestamp.Time) >= stopTimeout
	if awaitsDependents && !isOverdue {
		return "", errPending // its pods are stopping
	}
	return "", errDeleting
}

func (r *round) create(ctx context.Context, gvr schema.GroupVersionResource, key manifest.Key, d manifest.Document) (fields string, err error) {
	obj, err := r.decryptedConfiguration(key, d, LabelValue)
	if err != nil {
		return "", err
	}
	r.complete(key, d, obj)
	if isExpiringJob(obj) && r.hasRun(key, d) {
		return "", nil
	}

	client := r.metadata.Resource(gvr).Namespace(key.Namespace)
	if err := r.restoreAddresses(ctx, client, obj); err != nil {
		return "", err
	}

	result, err := serverSideApply(ctx, client, obj)
	if err != nil {
		return "", err
	}
	r.accepted.setLabel(key, LabelValue)
	r.cfg.Log.Info("created an object from the manifest directory", "object", key.String(), "file", d.File)

	err = r.restoreCABundles(ctx, gvr, key)
	return ownedFields(result), err
}

func (r *round) update(ctx context.Context, gvr schema.GroupVersionResource, key manifest.Key, d manifest.Document, old *object) (fields string, err error) {
	obj, err := r.decryptedConfiguration(key, d, labelFor(old))
	if err != nil {
		return "", err
	}
	r.complete(key, d, obj)
	if r.autoscaled[key] {
		if err := r.yieldReplicas(ctx, gvr, obj); err != nil {
			return "", err
		}
	}
	if err := r.retainTemplateSizes(ctx, key, obj); err != nil {
		return "", err
	}
	if err := r.retainKeys(ctx, key, obj); err != nil {
		return "", err
	}
	yieldPlaceholders(obj, old, r.accepted.docs[key])

	client := r.metadata.Resource(gvr).Namespace(key.Namespace)
	result, err := serverSideApply(ctx, client, obj)
	if field := staleStrategy(obj, err); field != "" {
		strategyType, _, _ := unstructured.NestedString(obj.Object, "spec", field, "type")
		if err := r.setStrategy(ctx, key, field, strategyType); err != nil {
			return "", err
		}
		result, err = serverSideApply(ctx, client, obj) // it fails once if obj has a resource version; see yieldReplicas
	}
	// A change of an immutable field replaces a Job, and an object that was retained only in case its
	// document returned.
	replaceable := r.isRemembered(key, old) || (kindOf(key) == jobKind && labelFor(old) == LabelValue)
	if isImmutable(err) && replaceable {
		if err := r.delete(ctx, key, old); err != nil {
			return "", err
		}
		return "", errPending
	}
	if err != nil {
		return "", err
	}
	r.accepted.setLabel(key, labelFor(old))
	if old.ResourceVersion != result.ResourceVersion {
		r.cfg.Log.Info("updated an object from the manifest directory", "object", key.String(), "file", d.File)
	}
	return ownedFields(result), nil
}

// complete adds what the node sets in a workload: its stamp and the defaults for its rollouts.
func (r *round) complete(key manifest.Key, d manifest.Document, obj *unstructured.Unstructured) {
	stampTemplate(obj, r.stamps[key])
	if r.recreates[key] {
		SetRecreate(obj.Object)
	}
	if key.Kind == "Deployment" && poddata.DefaultsToMinReady(d.Written) {
		SetMinReady(obj.Object)
	}
}

// retainKeys copies the [Desired.RetainedKeys] that an earlier document has set from the live object to obj.
func (r *round) retainKeys(ctx context.Context, key manifest.Key, obj *unstructured.Unstructured) error {
	if len(r.retainedKeys[key]) == 0 {
		return nil
	}
	live, err := r.getUnstructured(ctx, key)
	if err != nil {
		return err
	}

	owned := parseFields(ownedFields(live))
	for _, field := range []string{"data", "binaryData"} {
		for _, name := range r.retainedKeys[key] {
			if owned.Has(fieldpath.MakePathOrDie(field, name)) {
				mapping(obj.Object, field)[name] = mapping(live.Object, field)[name]
			}
		}
	}
	return nil
}

func serverSideApply(ctx context.Context, client metadata.ResourceInterface, obj *unstructured.Unstructured, dryRun ...string) (*object, error) {
	patch, err := obj.MarshalJSON()
	if err != nil {
		return nil, err
	}
	opts := metav1.PatchOptions{FieldManager: Manager, Force: new(true), FieldValidation: metav1.FieldValidationStrict, DryRun: dryRun}
	return client.Patch(ctx, obj.GetName(), types.ApplyPatchType, patch, opts)
}

// isExpiringJob reports whether obj is a Job that is deleted after it finishes.
// Creating such a Job again would run it in an endless loop.
func isExpiringJob(obj *unstructured.Unstructured) bool {
	ttl, _, _ := unstructured.NestedFieldNoCopy(obj.Object, "spec", "ttlSecondsAfterFinished")
	return obj.GroupVersionKind().GroupKind() == jobKind && ttl != nil
}

// labelFor returns the value of Label for an existing object: LabelValue if the Applier created it, and
// otherwise LabelAdopted.
func labelFor(old *object) string {
	if isManaged(old) && old.Labels[Label] == LabelValue {
		return LabelValue
	}
	return LabelAdopted
}

func isManaged(obj *object) bool {
	label := obj.Labels[Label]
	hasLabel := label == LabelValue || label == LabelAdopted
	return hasLabel && ownedFields(obj) != ""
}

// ownedFields returns the serialized set of fields that Manager owns. A client
// that changes or removes one of them takes it out of the set, so the set detects
// drift without comparing values, and ignores status updates.
func ownedFields(obj metav1.Object) string {
	for _, m := range obj.GetManagedFields() {
		isOwnApply := m.Manager == Manager && m.Operation == metav1.ManagedFieldsOperationApply
		if isOwnApply && m.FieldsV1 != nil {
			return m.FieldsV1.GetRawString()
		}
	}
	return ""
}
