package applier

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/scheme"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// An adopted object is an object that existed before its document. The removal of the document does not delete it.
// Nor does it undo the document: the version from before the adoption is unknown, and an object without the
// document's fields may be a server without its password.

// release stops managing an adopted object, and changes nothing but the Applier's own label and annotations. The
// fields keep their manager, so that a document which returns can still remove them.
func (r *round) release(ctx context.Context, key manifest.Key, obj *object) error {
	// With the UID, the patch cannot change another object of the same name.
	patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"labels":{%q:null},"annotations":{%q:null,%q:null}}}`, obj.UID, Label, FileAnnotation, MarkAnnotation)
	if _, err := r.mergePatch(ctx, key, json.RawMessage(patch)); err != nil {
		return err
	}
	r.cfg.Log.Info("keeping an object that was removed from the manifest directory, because it existed before its file", "object", key.String())
	return nil
}

// checkAdoptedUsers returns the reason to retain a Secret or a ConfigMap, or "". An adopted workload that has lost
// its document keeps running, so it keeps its configuration too.
func (r *round) checkAdoptedUsers(ctx context.Context, key manifest.Key) (reason string, err error) {
	if kindOf(key) != secretKind && kindOf(key) != configMapKind {
		return "", nil
	}

	for _, kind := range []schema.GroupKind{{Group: "apps", Kind: "Deployment"}, statefulSetKind, {Group: "apps", Kind: "DaemonSet"}, {Group: "batch", Kind: "CronJob"}} {
		objects, err := r.list(ctx, kind, key.Namespace)
		if err != nil {
			return "", err
		}
		for i := range objects {
			obj := &objects[i]
			user := keyOf(kind, obj)
			_, hasDocument := r.desired[user]
			wasAdopted := ownedFields(obj) != "" && obj.Labels[Label] != LabelValue
			if hasDocument || !wasAdopted {
				continue
			}

			live, err := r.getWorkload(ctx, user)
			if err != nil {
				return "", err
			}
			if Uses(live, key) {
				r.watch(kind, deletion)
				return user.String() + " is kept, and uses it", nil
			}
		}
	}
	return "", nil
}

// getWorkload returns a workload as its typed object.
func (s session) getWorkload(ctx context.Context, key manifest.Key) (runtime.Object, error) {
	u, err := s.getUnstructured(ctx, key)
	if err != nil {
		return nil, err
	}
	obj, err := scheme.Scheme.New(u.GroupVersionKind())
	if err != nil {
		return nil, err
	}
	return obj, runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, obj)
}

// Uses reports whether the pods of a typed workload refer to an object, which is a Secret or a ConfigMap.
func Uses(user runtime.Object, key manifest.Key) bool {
	template, _ := workload.Template(user)
	if template == nil || user.(metav1.Object).GetNamespace() != key.Namespace {
		return false
	}

	found := false
	visit := func(name string) (shouldContinue bool) {
		found = found || name == key.Name
		return !found
	}
	switch pod := (&corev1.Pod{Spec: template.Spec}); kindOf(key) {
	case secretKind:
		podutil.VisitPodSecretNames(pod, visit)
	case configMapKind:
		podutil.VisitPodConfigmapNames(pod, visit)
	}
	return found
}

// Adopted returns the keys of the documents in an Applier's state file whose objects are adopted.
func Adopted(path string) (sets.Set[manifest.Key], error) {
	saved, err := readState(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	keys := sets.New[manifest.Key]()
	for _, sd := range saved.Documents {
		if !sd.Adopted {
			continue
		}
		d, err := sd.document()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		keys.Insert(d.Key)
	}
	return keys, nil
}
