package localapi

import (
	"context"
	"fmt"
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/apis/networking"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// The limits of a limited user's object.
const (
	// maxEntries is how many entries its lists and maps may have together. A pod with 20 containers of 100 variables
	// and mounts each has less than half of that.
	maxEntries = 5000
	// maxDataPathBytes limits the [poddata.PathBytes] of a pod or a template. The node records those paths in the pod's
	// sandbox, and the runtime lists all sandboxes in one message.
	maxDataPathBytes = 64 << 10
)

// entryLimitPlugin rejects a limited user's object that exceeds those limits.
//
// The API accepts a pod with 100,000 ports or mounts, and no ResourceQuota counts them. One process compares such
// lists for all namespaces, often each entry with each. The plugin bounds that work where it enters, so that the code
// behind the API can process every stored object in full. It ignores custom resources, whose content the node does not read.
type entryLimitPlugin struct {
	administrators

	kubelet string // user name
}

func (*entryLimitPlugin) Handles(op admission.Operation) bool {
	return op == admission.Create || op == admission.Update
}

func (p *entryLimitPlugin) Validate(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	_, isCustom := a.GetObject().(runtime.Unstructured)
	if isCustom || a.GetNamespace() == "" || a.GetUserInfo().GetName() == p.kubelet || p.isAdministrator(ctx, a) {
		return nil
	}

	check := func(obj runtime.Object) error { return checkSize(obj, a.GetKind(), o.GetObjectConvertor()) }
	err := check(a.GetObject())
	if err == nil {
		return nil
	}
	// An object that an administrator or an earlier release has stored can still be edited.
	if old := a.GetOldObject(); old != nil && check(old) != nil {
		return nil
	}
	return admission.NewForbidden(a, err)
}

// checkSize returns an error if an object of the API's internal version exceeds a limit.
func checkSize(obj runtime.Object, kind schema.GroupVersionKind, convertor runtime.ObjectConvertor) error {
	const remedy = "split the object, or ask an administrator to write it"
	if entries := limitedEntries(obj); entries > maxEntries {
		return fmt.Errorf("its lists and maps have %d entries together, and the limit on entries is %d; %s", entries, maxEntries, remedy)
	}
	if kind.Kind != "Pod" && workload.TemplatePath(kind.Kind) == "" {
		return nil
	}

	versioned, err := convertor.ConvertToVersion(obj, kind.GroupVersion())
	if err != nil {
		return fmt.Errorf("measure its volumeMounts: %w", err)
	}
	if size := poddata.PathBytes(podSpecOf(versioned)); size > maxDataPathBytes {
		return fmt.Errorf("the volume sources and subPaths of its volumeMounts have %d bytes together, and the limit on data paths is %d; %s",
			size, maxDataPathBytes, remedy)
	}
	return nil
}

// podSpecOf returns the spec of a pod, or of a workload's first pod.
func podSpecOf(obj runtime.Object) *corev1.PodSpec {
	switch obj := obj.(type) {
	case *corev1.Pod:
		return &obj.Spec
	case *appsv1.StatefulSet:
		return poddata.ReplicaSpec(obj, 0)
	}
	if template, _ := workload.Template(obj); template != nil {
		return &template.Spec
	}
	return &corev1.PodSpec{}
}

// limitedEntries returns the entries that count toward maxEntries. Published lists of address ranges are longer, so
// the fields that can hold such a list do not count.
func limitedEntries(obj runtime.Object) int {
	switch obj := obj.(type) {
	case *core.ConfigMap, *core.Secret, *networking.NetworkPolicy:
		return countEntries(reflect.ValueOf(obj.(metav1.ObjectMetaAccessor).GetObjectMeta()))
	case *core.Service:
		return countEntries(reflect.ValueOf(obj)) - len(obj.Spec.LoadBalancerSourceRanges)
	default:
		return countEntries(reflect.ValueOf(obj))
	}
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
