package applier

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// errDeleting is returned for a terminating object, which is pointless to update.
var errDeleting = errors.New("the object is being deleted; it is created again once it is gone")

// applied records the last successful apply of an object.
type applied struct {
	doc        manifest.Document
	fields     string // see ownedFields
	autoscaled bool
	at         time.Time
	reverts    int // recent applies of an unchanged document
}

// ensure applies a document unless its object is known to match it.
func (r *round) ensure(ctx context.Context, key manifest.Key, d manifest.Document) error {
	last, reverts := r.applied[key], 0
	if r.autoscaled[key] {
		r.watch(autoscalerKind, deletion)
	}
	if bytes.Equal(last.doc.Written, d.Written) && last.doc.File == d.File && last.autoscaled == r.autoscaled[key] {
		live := r.live[key]
		if r.unlisted[kindOf(key)] || live != nil && live.DeletionTimestamp == nil && ownedFields(live) == last.fields {
			return nil
		}
		// Back off, in case a controller keeps changing the same field.
		elapsed := time.Since(last.at)
		if last.reverts > 0 && elapsed < retry.Backoff(last.reverts, r.cfg.Retry, r.cfg.MaxRetry) {
			r.retry = true
			return nil
		}
		if reverts = 1; elapsed < 3*r.cfg.MaxRetry {
			reverts += last.reverts
		}
	}
	fields, err := r.apply(ctx, key, d)
	if err != nil {
		return err
	}
	r.applied[key] = applied{doc: d, fields: fields, autoscaled: r.autoscaled[key], at: time.Now(), reverts: reverts}
	return nil
}

// apply applies a document and returns the fields that Manager then owns.
func (r *round) apply(ctx context.Context, key manifest.Key, d manifest.Document) (fields string, err error) {
	gvr := d.GVK.GroupVersion().WithResource(r.resources[kindOf(key)].gvr.Resource)
	client := r.metadata.Resource(gvr).Namespace(key.Namespace)
	old, err := client.Get(ctx, key.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		old = nil
	case err != nil:
		return "", err
	case old.DeletionTimestamp != nil:
		return "", errDeleting
	}
	obj, err := configuration(key, d, labelFor(old))
	if err != nil {
		return "", err
	}
	if old == nil && expires(obj) && bytes.Equal(r.accepted.docs[key].Written, d.Written) {
		return "", nil
	}
	if old != nil && r.autoscaled[key] {
		if err := r.yieldReplicas(ctx, gvr, obj); err != nil {
			return "", err
		}
	}
	now, err := serverSideApply(ctx, client, obj)
	if strategy := staleStrategy(obj, err); strategy != "" {
		now, err = switchStrategy(ctx, client, obj, strategy)
	}
	if err != nil {
		return "", err
	}
	switch {
	case old == nil:
		r.cfg.Log.Info("created an object from the manifest directory", "object", key.String(), "file", d.File)
	case old.ResourceVersion != now.ResourceVersion:
		r.cfg.Log.Info("updated an object from the manifest directory", "object", key.String(), "file", d.File)
	}
	return ownedFields(now), nil
}

func serverSideApply(ctx context.Context, client metadata.ResourceInterface, obj *unstructured.Unstructured) (*object, error) {
	patch, err := obj.MarshalJSON()
	if err != nil {
		return nil, err
	}
	return client.Patch(ctx, obj.GetName(), types.ApplyPatchType, patch,
		metav1.PatchOptions{FieldManager: Manager, Force: new(true), FieldValidation: metav1.FieldValidationStrict})
}

// expires reports whether obj is a Job that is deleted after it finishes.
// Creating such a Job again would run it in an endless loop.
func expires(obj *unstructured.Unstructured) bool {
	ttl, _, _ := unstructured.NestedFieldNoCopy(obj.Object, "spec", "ttlSecondsAfterFinished")
	return obj.GroupVersionKind().GroupKind() == jobKind && ttl != nil
}

// labelFor returns the value of Label for an object, which is nil if it does not exist.
func labelFor(old *object) string {
	if old == nil || isManaged(old) && old.Labels[Label] == LabelValue {
		return LabelValue
	}
	return LabelAdopted
}

func isManaged(obj *object) bool {
	label := obj.Labels[Label]
	return (label == LabelValue || label == LabelAdopted) && ownedFields(obj) != ""
}

// ownedFields returns the serialized set of fields that Manager owns. A client
// that changes or removes one of them takes it out of the set, so the set detects
// drift without comparing values, and ignores status updates.
func ownedFields(obj metav1.Object) string {
	for _, m := range obj.GetManagedFields() {
		if m.Manager == Manager && m.Operation == metav1.ManagedFieldsOperationApply && m.FieldsV1 != nil {
			return m.FieldsV1.GetRawString()
		}
	}
	return ""
}

// configuration returns the object to apply for a document.
func configuration(key manifest.Key, d manifest.Document, label string) (*unstructured.Unstructured, error) {
	obj := &unstructured.Unstructured{}
	if err := obj.UnmarshalJSON(d.Written); err != nil {
		return nil, fmt.Errorf("decode %s: %w", key, err)
	}
	obj.SetNamespace(key.Namespace)
	meta := mapping(obj.Object, "metadata")
	mapping(meta, "labels")[Label] = label
	mapping(meta, "annotations")[FileAnnotation] = d.File
	switch kindOf(key) {
	case secretKind:
		moveStringData(obj.Object)
	case clusterRoleKind:
		if obj.Object["aggregationRule"] != nil {
			delete(obj.Object, "rules") // the aggregation controller owns them
		}
	}
	dropShadowedEnv(obj.Object["spec"])
	return obj, nil
}

// mapping returns the mapping under a key, creating it if it is absent or null.
func mapping(parent map[string]any, key string) map[string]any {
	m, ok := parent[key].(map[string]any)
	if !ok {
		m = map[string]any{}
		parent[key] = m
	}
	return m
}

// moveStringData moves a Secret's stringData to data. The API server would too,
// but Manager would then not own the keys, and removed keys would remain.
func moveStringData(secret map[string]any) {
	plain, _ := secret["stringData"].(map[string]any)
	delete(secret, "stringData")
	for name, value := range plain {
		text, _ := value.(string) // null is the empty string
		mapping(secret, "data")[name] = base64.StdEncoding.EncodeToString([]byte(text))
	}
}

// dropShadowedEnv removes the environment variables in a workload's pod template
// that a later one with the same name overrides. Charts often render such
// duplicates. They are valid, but server-side apply rejects them.
func dropShadowedEnv(spec any) {
	m, ok := spec.(map[string]any)
	if !ok {
		return
	}
	for _, key := range []string{"jobTemplate", "template", "spec"} {
		dropShadowedEnv(m[key])
	}
	for _, key := range []string{"initContainers", "containers"} {
		containers, _ := m[key].([]any)
		for _, c := range containers {
			container, _ := c.(map[string]any)
			if env, ok := container["env"].([]any); ok {
				container["env"] = withoutShadowed(env)
			}
		}
	}
}

// withoutShadowed keeps an overridden variable only if a value refers to it as
// $(NAME), because removing it would change that value.
func withoutShadowed(env []any) []any {
	field := func(variable any, key string) string {
		m, _ := variable.(map[string]any)
		s, _ := m[key].(string)
		return s
	}
	kept := make([]any, 0, len(env))
	for i, v := range env {
		name, later := field(v, "name"), env[i+1:]
		next := slices.IndexFunc(later, func(o any) bool { return field(o, "name") == name })
		refers := func(o any) bool { return strings.Contains(field(o, "value"), "$("+name+")") }
		if name == "" || next < 0 || slices.ContainsFunc(later[:next+1], refers) {
			kept = append(kept, v)
		}
	}
	return kept
}
