package settings

import (
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kube/bytesize"
)

// Sizes returns the settings that are numbers of bytes, by field. An unset size may be nil.
func (s *Settings) Sizes() map[string]*resource.Quantity {
	sizes := map[string]*resource.Quantity{"cleanBytesPerSecond": &s.CleanBytesPerSecond}
	for name, class := range s.DirectoryClassMap {
		sizes["directoryClassMap["+name+"].capacity"] = class.Capacity
	}
	for name, class := range s.StorageClassMap {
		if selector := class.DeviceSelector; selector != nil {
			sizes["storageClassMap["+name+"].deviceSelector.minSize"] = selector.MinSize
			sizes["storageClassMap["+name+"].deviceSelector.maxSize"] = selector.MaxSize
		}
	}
	return sizes
}

// suspiciousSizes returns a warning for each size that is probably a mistake.
func (s *Settings) suspiciousSizes() (warnings []string) {
	for field, size := range s.Sizes() {
		if size == nil {
			continue
		}
		if suspicion := bytesize.Suspicion(new(*size).String()); suspicion != "" { // String writes to its receiver
			warnings = append(warnings, field+" "+suspicion)
		}
	}
	slices.Sort(warnings)
	return warnings
}
