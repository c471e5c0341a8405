// Package podgates sets the feature gates that decide which fields of a pod the embedded API stores, and finds the
// fields that it drops. Upstream's registries drop a field without a word if its gate is off.
//
// Feature gates are shared by the whole process.
package podgates

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	podutil "k8s.io/kubernetes/pkg/api/pod"
	"k8s.io/kubernetes/pkg/apis/core"
	coreconversion "k8s.io/kubernetes/pkg/apis/core/v1"
	"k8s.io/kubernetes/pkg/features"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Set turns on the gates of the fields that Holdfast's kubelet implements. Unless extended is true, it omits
// those that the setting extendedPodFields governs.
func Set(extended bool) error {
	return utilfeature.DefaultMutableFeatureGate.SetFromMap(map[string]bool{
		string(features.ContainerStopSignals):        true,
		string(features.AtomicWriteVolumeUserFields): extended,
		string(features.EmptyDirVolumeMode):          extended,
		string(features.GRPCContainerProbeTLS):       extended,
		string(features.H2CContainerProbe):           extended,
	})
}

// extendedFields are the names of the fields that extendedPodFields governs.
var extendedFields = []string{"defaultUser", "mode", "protocol", "user"}

// A Field is a field that an object sets and the API drops.
type Field struct {
	Path   string // such as spec.template.spec.volumes[0].emptyDir.mode
	Remedy shellword.Remedy
}

// Message says what happens to a [Field].
const Message = "the API drops this field, so it has no effect"

// Warnings returns a warning for each dropped field of a document. A Pod has none, because the kubelet reads a static
// pod from its file.
func Warnings(d manifest.Document) []health.Problem {
	template, path := workload.Template(d.Object)
	if template == nil {
		return nil
	}
	var warnings []health.Problem
	for _, field := range Dropped(&template.Spec, path+".spec") {
		warnings = append(warnings, d.Warning(health.IneffectiveField, field.Path, Message, field.Remedy))
	}
	return warnings
}

// Dropped returns the fields of spec that the API drops from a new object. path is the field path of spec.
func Dropped(spec *v1.PodSpec, path string) []Field {
	var written core.PodTemplateSpec
	if err := coreconversion.Convert_v1_PodSpec_To_core_PodSpec(spec, &written.Spec, nil); err != nil {
		return nil // the API rejects such an object
	}
	stored := written.DeepCopy()
	podutil.DropDisabledTemplateFields(stored, nil)
	if reflect.DeepEqual(stored, &written) {
		return nil
	}
	return missingFields(asMap(&written.Spec), asMap(&stored.Spec), path)
}

// asMap returns a spec in the form of its JSON, or nil if it cannot be converted.
func asMap(spec *core.PodSpec) map[string]any {
	var external v1.PodSpec
	if err := coreconversion.Convert_core_PodSpec_To_v1_PodSpec(spec, &external, nil); err != nil {
		return nil
	}
	fields, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(&external) // a PodSpec always converts
	return fields
}

// missingFields returns the outermost fields that written has and stored does not.
func missingFields(written, stored any, path string) []Field {
	var missing []Field
	switch written := written.(type) {
	case map[string]any:
		stored, _ := stored.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(written)) {
			if value, ok := stored[name]; ok {
				missing = append(missing, missingFields(written[name], value, path+"."+name)...)
			} else {
				missing = append(missing, Field{Path: path + "." + name, Remedy: remedy(name)})
			}
		}
	case []any:
		stored, _ := stored.([]any)
		for i := range min(len(written), len(stored)) {
			missing = append(missing, missingFields(written[i], stored[i], fmt.Sprintf("%s[%d]", path, i))...)
		}
	}
	return missing
}

func remedy(name string) shellword.Remedy {
	if slices.Contains(extendedFields, name) {
		return `set "extendedPodFields: true" in the node's configuration; that replaces the pods whose manifests have such a field, and runs such Jobs again`
	}
	return "remove it; Holdfast does not support it"
}
