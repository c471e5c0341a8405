package localapi

import (
	"context"
	"fmt"
	"reflect"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
)

// maxEntries is how many entries the lists and maps of a limited user's object may have together.
// A pod with 20 containers of 100 variables and mounts each has less than half of that.
const maxEntries = 5000

// entryLimitPlugin rejects a limited user's object with more than maxEntries.
//
// The API accepts a pod with 100,000 ports or mounts. One process compares such lists for all namespaces, often
// each entry with each, so that one object could delay every other application for minutes. The plugin
// bounds that work in one place. It ignores custom resources, whose content the node does not read.
type entryLimitPlugin struct {
	administrators

	kubelet string // user name
}

func (*entryLimitPlugin) Handles(op admission.Operation) bool {
	return op == admission.Create || op == admission.Update
}

func (p *entryLimitPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if _, isCustom := a.GetObject().(runtime.Unstructured); isCustom || a.GetNamespace() == "" {
		return nil
	}
	entries := countEntries(reflect.ValueOf(a.GetObject()))
	if entries <= maxEntries || a.GetUserInfo().GetName() == p.kubelet || p.isAdministrator(ctx, a) {
		return nil
	}
	// An administrator's larger object can still be edited, for example to remove a finalizer.
	if entries <= countEntries(reflect.ValueOf(a.GetOldObject())) {
		return nil
	}
	return admission.NewForbidden(a, fmt.Errorf("its lists and maps have %d entries together, and the limit is %d; "+
		"split the object, or ask an administrator to write it", entries, maxEntries))
}

// countEntries returns the number of entries in all lists and maps of an API object.
func countEntries(v reflect.Value) int {
	count := 0
	switch v.Kind() {
	case reflect.Pointer:
		return countEntries(v.Elem())
	case reflect.Struct:
		for _, field := range v.Fields() {
			// Unexported fields belong to scalars such as times and quantities.
			if field.CanInterface() && !isManagedFields(field) {
				count += countEntries(field)
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return 0 // Bytes are one value.
		}
		for i := range v.Len() {
			count += 1 + countEntries(v.Index(i))
		}
	case reflect.Map:
		for _, value := range v.Seq2() {
			count += 1 + countEntries(value)
		}
	default:
	}
	return count
}

// isManagedFields reports whether a field is the list that the API server itself extends with each new writer.
func isManagedFields(field reflect.Value) bool {
	return field.Type() == reflect.TypeFor[[]metav1.ManagedFieldsEntry]()
}
