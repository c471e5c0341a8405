package standalone

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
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
	contains := func(parent string) bool { return strings.HasPrefix(dir+"/", parent+"/") }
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
