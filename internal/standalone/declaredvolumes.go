package standalone

import (
	"context"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/copycmd"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// notableData is the size from which the files in an image's VOLUME are worth a warning.
const notableData = 64 << 10

// declaredVolumeProblems reports the data that containers write to the VOLUME directories of their images.
func (n *node) declaredVolumeProblems(objects *workloads.Objects, pods []*v1.Pod) (problems []health.Problem) {
	owners := sync.OnceValue(objects.Owners)
	for _, pod := range pods {
		for _, volume := range n.kubelet.DeclaredVolumes(pod.UID) {
			if p, ok := declaredVolumeProblem(pod, volume); ok {
				p.Object = owners().OfPod(pod)
				problems = append(problems, p)
			}
		}
	}
	return problems
}

func declaredVolumeProblem(pod *v1.Pod, volume ephemeral.DeclaredVolume) (health.Problem, bool) {
	containers := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	i := slices.IndexFunc(containers, func(c v1.Container) bool { return c.Name == volume.Container })
	if i < 0 || volume.Inodes <= 1 {
		return health.Problem{}, false
	}
	if p, ok := hiddenVolumeProblem(pod, &containers[i], volume); ok {
		return p, true
	}

	dir := volume.ContainerPath
	contains := func(parent string) bool { return fspath.Within(dir, parent) }
	disposable := []string{"/run", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp"}
	if !volume.Written || volume.Bytes < notableData || pod.Spec.RestartPolicy != v1.RestartPolicyAlways || slices.ContainsFunc(disposable, contains) {
		return health.Problem{}, false
	}
	return health.Problem{
		Code:     health.DataInImageVolume,
		Severity: health.Warning,
		Field:    dir,
		Message: fmt.Sprintf("container %s writes to a VOLUME of its image, where no volume is mounted: "+
			"the files are in no backup, and are erased when the container restarts", volume.Container),
		Hint: shellword.Remedyf("to retain them, copy %s elsewhere first, and then mount a claim with that copy at %s; if they are disposable, mount an emptyDir there",
			volume.HostPath, dir),
	}, true
}

// hiddenData returns a pod's VolumeHidden problem, or nil.
func (s *sources) hiddenData(ctx context.Context, pod *v1.Pod) *health.Problem {
	if pod.Spec.NodeName == "" {
		return nil
	}
	s.kubelet.MeasureFiles(ctx, pod) // Just after the agent's start, the pod has no measurement yet.
	for _, volume := range s.kubelet.DeclaredVolumes(pod.UID) {
		if p, _ := declaredVolumeProblem(pod, volume); p.Code == health.VolumeHidden {
			return &p
		}
	}
	return nil
}

// hiddenVolumeProblem reports a VOLUME of an image that hides a part of a persistent volume. The node covers such a
// VOLUME when it starts a container, but a container can outlive many upgrades.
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
