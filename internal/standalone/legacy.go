package standalone

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/copycmd"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// This file handles what an earlier release has left on a node: containers that hide a volume, limits that the node
// ignores, and HelmChart objects in the API.

// hiddenData returns a pod's VolumeHidden problem, or nil.
func (s *sources) hiddenData(ctx context.Context, pod *v1.Pod) *health.Problem {
	// Only a container that an earlier release has started can hide a volume.
	if s.env.in.Defaults >= instance.DefaultsOf050 || pod.Spec.NodeName == "" {
		return nil
	}
	s.kubelet.MeasureFiles(ctx, pod) // Just after an upgrade, the pod has no measurement yet.
	for _, volume := range s.kubelet.DeclaredVolumes(pod.UID) {
		if p, _ := declaredVolumeProblem(pod, volume); p.Code == health.VolumeHidden {
			return &p
		}
	}
	return nil
}

// hiddenVolumeProblem reports a VOLUME of an image that hides a part of a persistent volume. Only a container that
// an earlier release has started can be in this state.
func hiddenVolumeProblem(pod *v1.Pod, c *v1.Container, volume ephemeral.DeclaredVolume) (health.Problem, bool) {
	mount, _, ok := criconfig.PersistentParent(pod, c, volume.ContainerPath)
	if !ok || volume.Hidden == "" {
		return health.Problem{}, false
	}
	return health.Problem{
		Code:     health.VolumeHidden,
		Severity: health.Error,
		Field:    volume.ContainerPath,
		Message: fmt.Sprintf("container %s has these files in a VOLUME of its image, which hides volume %s: "+
			"they are in no backup, and are erased when the container restarts", volume.Container, c.VolumeMounts[mount].Name),
		Hint: shellword.Remedyf("stop its clients so that it writes nothing, run %q, and only then restart its pod, which then uses the copy",
			copycmd.Copy{From: volume.HostPath, As: volume.Hidden}.Command()),
	}, true
}

// ignoresMemAvailableByDefault reports whether the node ignores the kernel's estimate only because it was upgraded.
func (e *environment) ignoresMemAvailableByDefault() bool {
	return e.cfg.UseMemAvailable == nil && e.in.Defaults < instance.DefaultsOf060
}

// ignoresContainerLimitsByDefault reports whether the node ignores any of its container's limits only because
// it was upgraded, and not because the user chose so.
func (e *environment) ignoresContainerLimitsByDefault() bool {
	return e.cfg.FollowContainerLimits == nil && e.in.Defaults < instance.DefaultsOf050
}

// containerWarnings returns the warning for an upgraded node that offers more memory than its container has.
func (e *environment) containerWarnings() []health.Problem {
	if !e.ignoresContainerLimitsByDefault() {
		return nil
	}
	limit := container.ReadLimits().Memory
	if limit == 0 {
		return nil
	}
	capacity, _, err := hoststats.NewLimited(e.in.Root, e.containerLimits(), "").Machine()
	if err != nil {
		return nil
	}
	return memoryLimitWarnings(e.cfg.NodeName, capacity.Memory().Value(), limit)
}

// memoryLimitWarnings returns a warning if the node offers more bytes of memory than its container's limit.
func memoryLimitWarnings(node string, offered, limit int64) []health.Problem {
	if offered <= limit {
		return nil
	}
	return []health.Problem{{
		Code:     health.ContainerLimitIgnored,
		Severity: health.Warning,
		Object:   health.Node(node),
		Message:  fmt.Sprintf("the node offers %d MiB of memory, but its container has a limit of %d MiB", offered>>20, limit>>20),
		Hint:     `set "followContainerLimits: true" in its configuration; pods that request more than the limits then stop`,
	}}
}

// exceptCharts returns a check that accepts every HelmChart and HelmChartConfig. It is for a node that already
// applied such documents to the API under 0.2.0. There, a controller that the user installed acts on the objects, and
// would uninstall their releases if the objects were pruned.
func exceptCharts(check func(manifest.Document) []manifest.Problem) func(manifest.Document) []manifest.Problem {
	return func(d manifest.Document) []manifest.Problem {
		if helmchart.IsDocument(d) {
			return nil
		}
		return check(d)
	}
}
