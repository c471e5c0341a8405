package criconfig

import (
	"maps"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// A DeviceAllocation contains the devices allocated to a container and the settings that their plugins
// require.
type DeviceAllocation struct {
	Env         []Var // overridden by the container's own variables
	Mounts      []*runtimeapi.Mount
	Devices     []*runtimeapi.Device
	CDIDevices  []*runtimeapi.CDIDevice
	Annotations map[string]string // overridden by the kubelet's annotations
}

// annotations merges the plugins' annotations with own, which take precedence.
func (a DeviceAllocation) annotations(own map[string]string) map[string]string {
	if len(a.Annotations) == 0 {
		return own
	}
	all := maps.Clone(a.Annotations)
	maps.Copy(all, own)
	return all
}
