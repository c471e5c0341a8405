package applier

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A decryptionError is the failure of Config.Decrypt.
type decryptionError struct{ error }

// decryptedConfiguration returns the object to apply for a document, which it decrypts if necessary.
func (a *Applier) decryptedConfiguration(key manifest.Key, d manifest.Document, label string) (*unstructured.Unstructured, error) {
	if d.IsEncrypted() {
		plaintext, err := a.cfg.Decrypt(d)
		if err != nil {
			return nil, decryptionError{err}
		}
		d.Written = plaintext
	}
	obj, err := configuration(key, d, label)
	if err != nil {
		return nil, err
	}
	meta := mapping(obj.Object, "metadata")
	mapping(meta, "annotations")[MarkAnnotation] = a.marks.of(key.Namespace, key.Name)
	return obj, nil
}

// Secret returns the Secret that a document would create, in plaintext. It is safe for concurrent use.
func (a *Applier) Secret(d manifest.Document) (*corev1.Secret, error) {
	obj, err := a.decryptedConfiguration(d.Key, d, LabelValue)
	if err != nil {
		return nil, err
	}
	secret := &corev1.Secret{}
	return secret, runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, secret)
}

// configuration returns the object to apply for a document that is not encrypted.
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
	case schema.GroupKind{Group: "apps", Kind: "Deployment"}:
		// An exported Deployment has this annotation, which its controller updates at each rollout.
		delete(mapping(meta, "annotations"), "deployment.kubernetes.io/revision")
	case clusterRoleKind:
		if obj.Object["aggregationRule"] != nil {
			delete(obj.Object, "rules") // the aggregation controller owns them
		}
	}
	for _, spec := range podSpecs(obj.Object) {
		dropShadowedEnv(spec)
		if isWorkload(kindOf(key)) {
			ownServiceAccount(spec)
		}
	}
	return obj, nil
}

// stampTemplate adds a stamp to the pod template of a workload, unless the stamp is empty.
func stampTemplate(workload *unstructured.Unstructured, stamp string) {
	if stamp == "" {
		return
	}
	spec := mapping(workload.Object, "spec")
	template := mapping(spec, "template")
	meta := mapping(template, "metadata")
	mapping(meta, "annotations")[StampAnnotation] = stamp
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

// podSpecs returns the pod spec of a built-in workload or PodTemplate, or of the
// templates that a custom resource has in the same place.
func podSpecs(parent map[string]any) []map[string]any {
	var specs []map[string]any
	for _, key := range []string{"jobTemplate", "template", "spec"} {
		child, _ := parent[key].(map[string]any)
		if child["containers"] != nil {
			specs = append(specs, child)
		} else if child != nil {
			specs = append(specs, podSpecs(child)...)
		}
	}
	return specs
}

// mappings returns the mappings in a list.
func mappings(list any) []map[string]any {
	items, _ := list.([]any)
	var found []map[string]any
	for _, item := range items {
		if m, ok := item.(map[string]any); ok {
			found = append(found, m)
		}
	}
	return found
}

// ownServiceAccount sets both spellings of a pod's service account. The API server
// copies one to the other, and a copy that Manager does not own would restore the
// account after it has left the document.
func ownServiceAccount(spec map[string]any) {
	name, _ := spec["serviceAccountName"].(string)
	alias, _ := spec["serviceAccount"].(string)
	name = cmp.Or(name, alias)
	if name != "" {
		spec["serviceAccountName"] = name
		spec["serviceAccount"] = name
	}
}

// dropShadowedEnv removes the environment variables that a later one with the same
// name overrides. Charts often render such duplicates. They are valid, but
// server-side apply rejects them.
func dropShadowedEnv(spec map[string]any) {
	containers := slices.Concat(mappings(spec["initContainers"]), mappings(spec["containers"]))
	for _, container := range containers {
		if env, ok := container["env"].([]any); ok {
			container["env"] = withoutShadowed(env)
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

	retained := make([]any, 0, len(env))
	for i, v := range env {
		name := field(v, "name")
		later := env[i+1:]
		next := slices.IndexFunc(later, func(o any) bool { return field(o, "name") == name })
		refers := func(o any) bool { return strings.Contains(field(o, "value"), "$("+name+")") }
		isShadowed := name != "" && next >= 0
		if !isShadowed || slices.ContainsFunc(later[:next+1], refers) {
			retained = append(retained, v)
		}
	}
	return retained
}
