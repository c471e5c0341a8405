package nodeconfig

import (
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// The settings in this file decide the outcome of an edit, so the agent and "holdfast diff" must agree on their
// defaults. Each default depends on the release that created the instance.

// PreemptsPods reports whether the scheduler evicts pods for a pod of a higher priority.
func (c Config) PreemptsPods(in *instance.Instance) bool {
	return ptr.Deref(c.Preemption, in.Defaults >= instance.DefaultsOf030)
}

// RestartsOnChange reports whether the edit of a ConfigMap or Secret replaces the pods that use it. The owner of
// an upgraded node may rely on choosing the time of that restart.
func (c Config) RestartsOnChange(in *instance.Instance) bool {
	return ptr.Deref(c.RestartOnChange, in.Defaults >= instance.DefaultsOf060)
}

// EnforcesOneWriter reports whether a workload waits while another runs the same program on its data. It returns nil
// for an upgraded node without the setting, where that depends on the workloads.
func (c Config) EnforcesOneWriter(in *instance.Instance) *bool {
	if c.OneWriter == nil && in.Defaults >= instance.DefaultsOf070 {
		return new(true)
	}
	return c.OneWriter
}

// RejectsEmptySubPathVariables reports whether a container waits if a variable in its subPathExpr is empty. On an
// upgraded node, its data may be in the parent directory that it got instead.
func (c Config) RejectsEmptySubPathVariables(in *instance.Instance) bool {
	return ptr.Deref(c.StrictSubPathExpr, in.Defaults >= instance.DefaultsOf090)
}

// WaitsForDevices reports whether a container waits for a device that the node has never seen.
func (c Config) WaitsForDevices(in *instance.Instance) bool {
	return ptr.Deref(c.WaitForDevices, in.Defaults >= instance.DefaultsOf0110)
}
