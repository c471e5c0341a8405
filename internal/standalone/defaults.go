package standalone

import (
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// The defaults in this file depend on the instance, which is the node's root directory and identity.
// Most depend on the release that created the instance, so that an upgrade never changes how a node treats
// the pods that it already runs. A setting always takes precedence over its default.

// hasControlPlaneLabel reports whether the Node has the role control-plane. An upgraded node does not
// get the label, because its pods that avoid that role would become unschedulable.
func (e *environment) hasControlPlaneLabel() bool { return e.in.Defaults >= instance.DefaultsOf030 }

// rollsBackAutomatically reports whether an edit whose rollout fails is undone without the operator.
func (e *environment) rollsBackAutomatically() bool {
	return ptr.Deref(e.cfg.AutomaticRollback, e.in.Defaults >= instance.DefaultsOf040)
}

// pinsImages reports whether applications stay on the digests that their tags resolved to. The owner of
// an upgraded node may rely on a restart to update an image.
func (e *environment) pinsImages() bool {
	return ptr.Deref(e.cfg.PinImages, e.in.Defaults >= instance.DefaultsOf050)
}

// storesExtendedPodFields reports whether the API stores the pod fields that extendedPodFields governs. On an
// upgraded node, that would replace the pods whose manifests have them.
func (e *environment) storesExtendedPodFields() bool {
	return ptr.Deref(e.cfg.ExtendedPodFields, e.in.Defaults >= instance.DefaultsOf080)
}

// devicePolicy says what happens to a container whose device is missing. An upgraded node may run pods that mount a
// device which the host has never had, such as /dev/dri.
func (e *environment) devicePolicy() volumeplugin.DevicePolicy {
	if e.cfg.WaitsForDevices(e.in) {
		return volumeplugin.AwaitDevices
	}
	return volumeplugin.AwaitSeenDevices
}

// memoryModel returns the definition of the eviction signal memory.available. Upstream's does not suit a single node:
// it falls when a pod reads large files, yet can stay above the default threshold until the OOM killer runs.
func (e *environment) memoryModel() hoststats.MemoryModel {
	if e.cfg.UsesMemAvailable(e.in) {
		return hoststats.KernelEstimate
	}
	return hoststats.WithoutCache
}

// containerLimits returns the reader of the limits that a node in a container follows, or nil.
func (e *environment) containerLimits() func() container.Limits {
	switch {
	case !ptr.Deref(e.cfg.FollowContainerLimits, e.in.Defaults >= instance.DefaultsOf040):
		return nil
	case e.ignoresContainerLimitsByDefault():
		return container.ReadHardLimits // the only limits that such a node has ever followed
	default:
		return container.ReadLimits
	}
}

// requiresSOPSMAC reports whether an encrypted file with a wrong MAC is rejected.
func (e *environment) requiresSOPSMAC() bool {
	return ptr.Deref(e.cfg.Security.SOPSRequireMAC, e.in.Defaults >= instance.DefaultsOf050)
}

// claimsLogPaths reports whether the node provides its containers' logs in /var/log. Only one node of a
// host can, so by default the node in the default root directory does.
func (e *environment) claimsLogPaths() bool {
	return ptr.Deref(e.cfg.StandardPaths, e.in.Root == instance.DefaultRoot)
}
