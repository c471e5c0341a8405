package applier

import (
	"bytes"
	"encoding/base64"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An injectableField is a field that a controller commonly fills in at run time: a
// CA bundle, or an empty value of a Secret. The field may be absent from parent.
type injectableField struct {
	path   fieldpath.Path
	parent map[string]any
	name   string
}

func (f injectableField) value() string {
	value, _ := f.parent[f.name].(string)
	return value
}

// isPlaceholder reports whether the field contains no certificate.
func (f injectableField) isPlaceholder() bool {
	pem, _ := base64.StdEncoding.DecodeString(f.value())
	return !bytes.Contains(pem, []byte("-----BEGIN CERTIFICATE-----"))
}

func isWebhookConfiguration(kind schema.GroupKind) bool {
	return kind.Group == "admissionregistration.k8s.io" && strings.HasSuffix(kind.Kind, "WebhookConfiguration")
}

func injectableFields(obj *unstructured.Unstructured) []injectableField {
	var fields []injectableField
	add := func(parent any, path ...any) {
		if m, ok := parent.(map[string]any); ok {
			name := path[len(path)-1].(string)
			fields = append(fields, injectableField{path: fieldpath.MakePathOrDie(path...), parent: m, name: name})
		}
	}

	kind := obj.GroupVersionKind().GroupKind()
	switch {
	case isWebhookConfiguration(kind):
		for _, webhook := range mappings(obj.Object["webhooks"]) {
			add(webhook["clientConfig"], "webhooks", fieldpath.KeyElementByFields("name", webhook["name"]), "clientConfig", "caBundle")
		}
	case kind == apiServiceKind:
		add(obj.Object["spec"], "spec", "caBundle")
	case kind == crdKind:
		config, _, _ := unstructured.NestedFieldNoCopy(obj.Object, "spec", "conversion", "webhook", "clientConfig")
		add(config, "spec", "conversion", "webhook", "clientConfig", "caBundle")
	case kind == secretKind:
		data, _ := obj.Object["data"].(map[string]any)
		for name, value := range data {
			if value == nil || value == "" {
				add(data, "data", name)
			}
		}
	}
	return fields
}

// yieldInjected removes the injectable fields from obj that another client has set
// in the live object. A certificate that is new in the document is still applied.
func yieldInjected(obj *unstructured.Unstructured, live *object, previous manifest.Document) {
	fields := injectableFields(obj)
	if len(fields) == 0 {
		return
	}
	var before unstructured.Unstructured
	_ = before.UnmarshalJSON(previous.Written) // without a previous version, every certificate is new
	for _, field := range fields {
		unchanged := slices.ContainsFunc(injectableFields(&before), func(old injectableField) bool {
			return old.path.Equals(field.path) && old.value() == field.value()
		})
		isNewCertificate := !unchanged && !field.isPlaceholder()
		if !isNewCertificate && otherManager(live, field.path) != "" {
			delete(field.parent, field.name)
		}
	}
	obj.SetResourceVersion(live.ResourceVersion) // conflict if the injector writes in the meantime
}

// otherManager returns a field manager besides Manager that owns a field, or "".
func otherManager(obj metav1.Object, path fieldpath.Path) string {
	for _, m := range obj.GetManagedFields() {
		if m.Manager == Manager || m.FieldsV1 == nil {
			continue
		}
		owned := parseFields(m.FieldsV1.GetRawString())
		if owned.Has(path) {
			return m.Manager
		}
	}
	return ""
}

// parseFields parses a serialized set of fields.
func parseFields(fields string) *fieldpath.Set {
	set := fieldpath.NewSet()
	_ = set.FromJSON(strings.NewReader(fields)) // the API server stores only valid sets
	return set
}
