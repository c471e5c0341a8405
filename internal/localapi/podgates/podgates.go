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
)

// Set turns on the gates of the fields that Holdfast's kubelet implements.
func Set() error {
	return utilfeature.DefaultMutableFeatureGate.SetFromMap(map[string]bool{
		string(features.ContainerStopSignals):        true,
		string(features.AtomicWriteVolumeUserFields): true,
		string(features.EmptyDirVolumeMode):          true,
		string(features.GRPCContainerProbeTLS):       true,
		string(features.H2CContainerProbe):           true,

		string(features.InPlacePodVerticalScalingMemoryBackedVolumes): true,
	})
}

// Message and Remedy describe a field that the API drops.
const (
	Message = "the API drops this field, so it has no effect"
	Remedy  = "remove it; Holdfast does not support it"
)

// Warnings returns a warning for each dropped field of a document. A Pod has none, because the kubelet reads a static
// pod from its file.
func Warnings(d manifest.Document) []health.Problem {
	template, path := workload.Template(d.Object)
	if template == nil {
		return nil
	}
	var warnings []health.Problem
	for _, field := range Dropped(&template.Spec, path+".spec") {
		warnings = append(warnings, d.Warning(health.IneffectiveField, field, Message, Remedy))
	}
	return warnings
}

// Dropped returns the paths of the fields that the API drops from the spec of a new object, such as
// spec.containers[0].volumeMounts[1].bindMountOptions. path is the field path of spec.
func Dropped(spec *v1.PodSpec, path string) []string {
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
func missingFields(written, stored any, path string) []string {
	var missing []string
	switch written := written.(type) {
	case map[string]any:
		stored, _ := stored.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(written)) {
			if value, ok := stored[name]; ok {
				missing = append(missing, missingFields(written[name], value, path+"."+name)...)
			} else {
				missing = append(missing, path+"."+name)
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
