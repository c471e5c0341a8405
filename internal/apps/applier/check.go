package applier

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/applyconfigurations"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// CheckAnnotations returns the problems of a document's [PruneAnnotation].
func CheckAnnotations(d manifest.Document) []manifest.Problem {
	const field = "metadata.annotations[" + PruneAnnotation + "]"
	value, ok := d.Meta().GetAnnotations()[PruneAnnotation]
	switch {
	case !ok:
		return nil
	case kindOf(d.Key) == podKind:
		return []manifest.Problem{d.Problem(manifest.ReasonRejected, field,
			"a static pod cannot outlive its document", "remove the annotation, or use a Deployment")}
	case value != "true" && value != "false":
		return []manifest.Problem{d.Problem(manifest.ReasonInvalid, field,
			fmt.Sprintf("unsupported value %q", value), `write "false" to exempt the object from pruning`)}
	default:
		return nil
	}
}

// CheckListKeys returns the lists of a built-in object that have two items with the
// same key, such as two names for one container port. They are valid for "kubectl
// create", but server-side apply rejects them.
func CheckListKeys(d manifest.Document) []manifest.Problem {
	if d.IsEncrypted() {
		return nil // a Secret has no such lists
	}
	obj, err := configuration(d.Key, d, LabelValue)
	if err != nil || kindOf(d.Key) == podKind {
		return nil
	}
	// The schemas of the built-in kinds take a few megabytes that are never released, so they are loaded
	// only if needed.
	if !mayRepeatKey(obj.Object) {
		return nil
	}
	_, err = applyconfigurations.NewTypeConverter(scheme.Scheme).ObjectToTyped(obj)
	errs, _ := errors.AsType[typed.ValidationErrors](err) // any other error is about an unknown kind
	var problems []manifest.Problem
	for _, e := range errs {
		if key, ok := strings.CutPrefix(e.ErrorMessage, "duplicate entries for key "); ok {
			field := documentPath(d, e.Path)
			message := fmt.Sprintf("two items have the key %s, so server-side apply cannot tell them apart", key)
			problems = append(problems, d.Problem(manifest.ReasonDuplicateKey, field, message, "merge them into one item"))
		}
	}
	return problems
}

// listKeys has, for each list of a built-in kind, one of the fields that identify its items.
var listKeys = []string{"name", "containerPort", "port", "mountPath", "devicePath", "ip", "topologyKey", "type", "uid", "resourceName"}

// mayRepeatKey reports whether a list in a value has two items that are equal, or agree in one of listKeys.
func mayRepeatKey(value any) bool {
	switch value := value.(type) {
	case map[string]any:
		return slices.ContainsFunc(slices.Collect(maps.Values(value)), mayRepeatKey)
	case []any:
		seen := map[string]bool{}
		for _, item := range value {
			for _, identity := range identitiesOf(item) {
				if seen[identity] {
					return true
				}
				seen[identity] = true
			}
		}
		return slices.ContainsFunc(value, mayRepeatKey)
	default:
		return false
	}
}

// identitiesOf returns the values of listKeys that an item has, or else the whole item.
func identitiesOf(item any) []string {
	var identities []string
	fields, _ := item.(map[string]any)
	for _, key := range listKeys {
		if value, ok := fields[key]; ok {
			identities = append(identities, fmt.Sprint(key, "=", value))
		}
	}
	if identities == nil {
		return []string{fmt.Sprint(item)}
	}
	return identities
}

// namedItem matches the first step of a field path that selects a list item by name.
var namedItem = regexp.MustCompile(`^\.([^\[]+)\[name="([^"]*)"\]`)

// documentPath converts a path of server-side apply, such as
// `.spec.containers[name="app"].ports`, to the document's: `spec.containers[0].ports`.
func documentPath(d manifest.Document, path string) string {
	var obj unstructured.Unstructured
	_ = obj.UnmarshalJSON(d.Written) // it has been parsed before
	var converted strings.Builder
	parent := obj.Object
	for {
		match := namedItem.FindStringSubmatch(path)
		if match == nil {
			break
		}
		list, _, _ := unstructured.NestedFieldNoCopy(parent, strings.Split(match[1], ".")...)
		items := mappings(list)
		i := slices.IndexFunc(items, func(item map[string]any) bool { return item["name"] == match[2] })
		if i < 0 {
			break
		}
		fmt.Fprintf(&converted, ".%s[%d]", match[1], i)
		parent = items[i]
		path = path[len(match[0]):]
	}
	return strings.TrimPrefix(converted.String()+path, ".")
}
