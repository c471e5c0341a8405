package applier

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/value"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// yieldPlaceholders removes the placeholders from obj that another manager has filled in the live object. A
// placeholder is a value that leaves its field to a controller, such as "subsets: []" in Endpoints.
//
// A field that Manager still owns is always applied, so an edit can clear a value that the document has set.
// previous is the last accepted version of the document, or zero.
func yieldPlaceholders(obj *unstructured.Unstructured, live *object, previous manifest.Document) {
	own := parseFields(ownedFields(live))
	for path := range managedPaths(live).All() {
		f, found := findField(obj.Object, path)
		if !found || !f.isPlaceholder(previous) {
			continue
		}
		obj.SetResourceVersion(live.ResourceVersion) // conflict if a controller fills the field in the meantime
		if !own.Has(path) {
			delete(f.parent, f.name)
		}
	}
}

// An objectField is a place in an object. The field may be absent from parent.
type objectField struct {
	parent map[string]any
	name   string
}

// isPlaceholder reports whether the field is empty. Manifests also ship CA bundles that are meant to be
// replaced, so a bundle counts unless it is a certificate that the previous version lacks.
func (f objectField) isPlaceholder(previous manifest.Document) bool {
	switch v := f.parent[f.name].(type) {
	case nil:
		return true
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	case string:
		if f.name != caBundleField {
			return v == ""
		}
		quoted, _ := json.Marshal(v) // it cannot fail for a string
		return !hasCertificate(v) || bytes.Contains(previous.Written, quoted)
	default:
		return false
	}
}

// findField returns the field at a path of managedFields, if obj has it.
func findField(obj map[string]any, path fieldpath.Path) (f objectField, found bool) {
	var current any = obj
	for _, element := range path {
		switch {
		case element.FieldName != nil:
			f.parent, _ = current.(map[string]any)
			f.name = *element.FieldName
			current, found = f.parent[f.name]
		case element.Key != nil:
			current = findItem(current, *element.Key)
			found = false // an item of a list is no field
		default:
			return objectField{}, false
		}
	}
	return f, found
}

// findItem returns the item of a list that has a key, or nil. A document may omit a part of the key that has
// a default, such as the protocol of a port.
func findItem(list any, key value.FieldList) map[string]any {
	for _, item := range mappings(list) {
		differs := slices.ContainsFunc(key, func(part value.Field) bool {
			written, ok := item[part.Name]
			return ok && !value.Equals(value.NewValueInterface(written), part.Value)
		})
		if !differs {
			return item
		}
	}
	return nil
}

// managedPaths returns the fields that any manager owns.
func managedPaths(obj metav1.Object) *fieldpath.Set {
	all := fieldpath.NewSet()
	for _, m := range obj.GetManagedFields() {
		if m.FieldsV1 != nil {
			all = all.Union(parseFields(m.FieldsV1.GetRawString()))
		}
	}
	return all
}

// parseFields parses a serialized set of fields.
func parseFields(fields string) *fieldpath.Set {
	set := fieldpath.NewSet()
	_ = set.FromJSON(strings.NewReader(fields)) // the API server stores only valid sets
	return set
}
