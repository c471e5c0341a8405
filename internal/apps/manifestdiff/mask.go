package manifestdiff

import (
	"reflect"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// lastApplied is the annotation in which kubectl stores the whole object, including its values.
const lastApplied = "kubectl.kubernetes.io/last-applied-configuration"

// mask hides the values in two versions of a Secret, preserving which of them differ.
func mask(before, after map[string]any) {
	for _, name := range []string{"data", "stringData"} {
		maskValues(mapping(before[name]), mapping(after[name]), func(string) bool { return true })
	}
	// SOPS's own fields change with every edit, and are not applied.
	delete(before, manifest.SOPSField)
	delete(after, manifest.SOPSField)

	annotations := func(doc map[string]any) map[string]any { return mapping(mapping(doc["metadata"])["annotations"]) }
	maskValues(annotations(before), annotations(after), func(name string) bool { return name == lastApplied })
}

func maskValues(before, after map[string]any, isSecret func(name string) bool) {
	for name, old := range before {
		if !isSecret(name) {
			continue
		}
		now, inBoth := after[name]
		before[name] = "***"
		switch {
		case inBoth && reflect.DeepEqual(old, now):
			after[name] = "***"
		case inBoth:
			before[name] = "*** (before)"
			after[name] = "*** (after)"
		}
	}

	for name := range after {
		if _, inBoth := before[name]; !inBoth && isSecret(name) {
			after[name] = "***"
		}
	}
}

// mapping returns v as a mapping, or nil if it is not one.
func mapping(v any) map[string]any {
	m, _ := v.(map[string]any)
	return m
}
