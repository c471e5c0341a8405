package applier

import (
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/applyconfigurations"
	"k8s.io/client-go/kubernetes/scheme"
)

// TestListKeys checks that mayRepeatKey knows every list of the schemas that a document can have.
func TestListKeys(t *testing.T) {
	pod := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "Pod"}}
	typed, err := applyconfigurations.NewTypeConverter(scheme.Scheme).ObjectToTyped(pod)
	if err != nil {
		t.Fatal(err)
	}
	for _, definition := range typed.Schema().Types {
		isInStatus := strings.HasSuffix(definition.Name, "Status") || strings.HasSuffix(definition.Name, "Health")
		if definition.Map == nil || isInStatus {
			continue
		}
		for _, field := range definition.Fields {
			list := field.Type.Inlined.List
			if list == nil || len(list.Keys) == 0 {
				continue
			}
			if !slices.ContainsFunc(list.Keys, func(key string) bool { return slices.Contains(listKeys, key) }) {
				t.Errorf("%s.%s: add one of %v to listKeys", definition.Name, field.Name, list.Keys)
			}
		}
	}
}
