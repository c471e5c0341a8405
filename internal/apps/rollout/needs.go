package rollout

import (
	"context"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Kinds of the core group.
const (
	kindConfigMap      = "ConfigMap"
	kindSecret         = "Secret"
	kindClaim          = "PersistentVolumeClaim"
	kindServiceAccount = "ServiceAccount"
	kindService        = "Service"
)

func keyOf(ref podvolumes.Ref) manifest.Key {
	return manifest.Key{Kind: string(ref.Kind), Namespace: ref.Namespace, Name: ref.Name}
}

// ConfigOf returns the ConfigMaps and Secrets whose values the pods of a document get, each once.
func ConfigOf(d manifest.Document) []manifest.Key {
	template, _ := d.Pod()
	if template == nil {
		return nil
	}
	pod := *template
	pod.Namespace = d.Key.Namespace
	pod.Spec.ImagePullSecrets = nil

	var keys []manifest.Key
	for _, ref := range podvolumes.Refs(&pod) {
		if ref.Kind == podvolumes.RefConfigMap || ref.Kind == podvolumes.RefSecret {
			keys = append(keys, keyOf(ref))
		}
	}
	return keys
}

// A Reference names an object, or one key of it, without which the pods of a document cannot start.
type Reference struct {
	// Field is the path of the reference in the document.
	Field  string
	Object manifest.Key
	Key    string // "" for the whole object
}

// ReferencesOf returns the references of a document's pods.
func ReferencesOf(d manifest.Document) []Reference {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}

	var needs []Reference
	add := func(field, kind, name, key string) {
		needs = append(needs, Reference{Field: prefix + field, Object: manifest.Key{Kind: kind, Namespace: d.Key.Namespace, Name: name}, Key: key})
	}

	if name := pod.Spec.ServiceAccountName; name != "" && name != "default" {
		add("spec.serviceAccountName", kindServiceAccount, name, "")
	}
	for _, u := range podvolumes.Uses(pod) {
		if u.Optional {
			continue
		}
		add(u.Field, string(u.Object.Kind), u.Object.Name, "")
		for _, item := range u.Items {
			add(u.Field, string(u.Object.Kind), u.Object.Name, item.Key)
		}
	}
	for i, volume := range pod.Spec.Volumes {
		// The binder needs even the claim of an unused volume, but a pod that names its node bypasses the binder.
		isNeeded := pod.Spec.NodeName == "" || podvolumes.IsUsed(pod, volume.Name)
		// The controller replaces a volume that has the name of a claim template.
		if volume.PersistentVolumeClaim != nil && isNeeded && !hasClaimTemplate(d, volume.Name) {
			add(fmt.Sprintf("spec.volumes[%d]", i), kindClaim, volume.PersistentVolumeClaim.ClaimName, "")
		}
	}
	return needs
}

func hasClaimTemplate(d manifest.Document, name string) bool {
	set, ok := d.Object.(*appsv1.StatefulSet)
	if !ok {
		return false
	}
	return slices.ContainsFunc(set.Spec.VolumeClaimTemplates, func(claim v1.PersistentVolumeClaim) bool { return claim.Name == name })
}

// Data is the content of a ConfigMap or Secret. It is nil if the object does not exist. For an existing
// object of another kind, it is empty.
type Data map[string][]byte

// DataOf returns the content of an object.
func DataOf(obj any) Data {
	data := Data{}
	var text map[string]string
	switch obj := obj.(type) {
	case *v1.ConfigMap:
		maps.Copy(data, obj.BinaryData)
		text = obj.Data
	case *v1.Secret:
		maps.Copy(data, obj.Data)
		text = obj.StringData
	}
	for key, value := range text {
		data[key] = []byte(value)
	}
	return data
}

// After returns the content that an object will have once the edit is applied. data is its present content.
// The result retains the keys that another client has added, as server-side apply does.
func (data Data) After(e Edit, key manifest.Key) Data {
	old, wasDefined := Find(e.Before, key)
	d, isDefined := Find(e.After, key)
	switch {
	case !wasDefined && !isDefined:
		return data
	case !isDefined:
		// The edit removes the document, but some objects are never pruned.
		if key.Kind == kindClaim || applier.Exempt(old.Meta()) {
			return data
		}
		return nil
	}

	result := Data{}
	maps.Copy(result, data)
	for name := range DataOf(old.Object) {
		delete(result, name)
	}
	maps.Copy(result, DataOf(d.Object))
	return result
}

// Lacks returns why an object with this content does not satisfy a reference, or "".
func (data Data) Lacks(n Reference) string {
	_, hasKey := data[n.Key]
	switch {
	case data == nil:
		return n.Object.String() + " does not exist"
	case n.Key != "" && !hasKey:
		return fmt.Sprintf("%s has no key %q", n.Object, n.Key)
	default:
		return ""
	}
}

// CanStartWith reports whether config has all ConfigMaps, Secrets and keys that the pods of a document
// require. config maps each object of [ConfigOf] to its content.
func CanStartWith(d manifest.Document, config map[manifest.Key]Data) bool {
	for _, n := range ReferencesOf(d) {
		data, isConfig := config[n.Object]
		if isConfig && data.Lacks(n) != "" {
			return false
		}
	}
	return true
}

// Data returns the content of an object in the API that pods may need.
func (c *Cluster) Data(ctx context.Context, key manifest.Key) (Data, error) {
	core := c.Client.CoreV1()
	var obj metav1.Object
	var err error
	switch key.Kind {
	case kindConfigMap:
		obj, err = core.ConfigMaps(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	case kindSecret:
		obj, err = core.Secrets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	case kindClaim:
		obj, err = core.PersistentVolumeClaims(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	default:
		obj, err = core.ServiceAccounts(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	}

	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", key, err)
	default:
		return DataOf(obj), nil
	}
}

// NeedsOf returns the ConfigMaps, Secrets, claims and service accounts with which the pods of the documents
// start, each with the keys that they require.
func NeedsOf(docs []manifest.Document) map[manifest.Key][]string {
	needs := map[manifest.Key][]string{}
	for _, d := range docs {
		for _, n := range ReferencesOf(d) {
			keys := needs[n.Object]
			if n.Key != "" && !slices.Contains(keys, n.Key) {
				keys = append(keys, n.Key)
			}
			needs[n.Object] = keys
		}
	}
	return needs
}
