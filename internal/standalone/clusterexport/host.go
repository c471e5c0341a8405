package clusterexport

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// FindImageFiles returns the names of the PersistentVolumes among objects that are image files.
func FindImageFiles(gate *claimdata.Gate, objects []*object) sets.Set[string] {
	names := sets.New[string]()
	for _, obj := range objects {
		if kindOf(obj) != kindVolume {
			continue
		}
		var pv corev1.PersistentVolume
		err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, &pv)
		if err == nil && gate.IsImageFile(&pv) { // NewPlan reports an object that cannot be converted
			names.Insert(pv.Name)
		}
	}
	return names
}
