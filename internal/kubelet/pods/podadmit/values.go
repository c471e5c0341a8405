package podadmit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// unknownValue checks a supported field for a restriction that a newer API has added, and that would otherwise
// not be enforced. key is the field's key in the fields table.
func unknownValue(value any, path, key string) *FieldError {
	var err error
	switch v := value.(type) {
	case *v1.SeccompProfile:
		err = criconfig.CheckProfileType(v.Type)
	case *v1.AppArmorProfile:
		err = criconfig.CheckProfileType(v.Type)
	case v1.ResourceList:
		err = checkLimits(v, key)
	}
	if err != nil {
		return &FieldError{Path: path, Why: err.Error()}
	}
	return nil
}

// checkLimits returns an error for the first limit that the kubelet does not enforce. It accepts other lists,
// because a request for an unknown resource does not fit on the node.
func checkLimits(list v1.ResourceList, key string) error {
	ofContainer := key == "container.resources.limits"
	if !ofContainer && key != "resources.limits" {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(list)) {
		isDevice := strings.Contains(string(name), "/")
		switch {
		case name == v1.ResourceCPU, name == v1.ResourceMemory, helper.IsHugePageResourceName(name):
		case ofContainer && (name == v1.ResourceEphemeralStorage || isDevice):
		default:
			return fmt.Errorf("this version cannot limit %q: remove the limit, or run the pod on another node", name)
		}
	}
	return nil
}
