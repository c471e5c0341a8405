package standalone

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// notableData is the size from which the files in an image's VOLUME count as data.
const notableData = 64 << 10

// isData reports whether the files in a VOLUME of an image, at which no volume is mounted, are the owner's data.
func isData(pod *v1.Pod, volume ephemeral.DeclaredVolume) bool {
	return mayBeData(pod, volume) && volume.Bytes >= notableData
}

// mayBeData is isData for files of any size.
func mayBeData(pod *v1.Pod, volume ephemeral.DeclaredVolume) bool {
	isScratch := slices.ContainsFunc(strings.Split(volume.ContainerPath, "/"), isScratchName)
	return volume.Written && volume.Inodes > 1 && pod.Spec.RestartPolicy == v1.RestartPolicyAlways && !isScratch
}

// isScratchName reports whether a directory has a usual name for temporary files, logs or caches. A name such as
// "kafka-logs" or "datalog" is not among them: those are the data of a database.
func isScratchName(name string) bool {
	name = strings.ToLower(strings.TrimPrefix(name, "."))
	names := []string{"caches", "log", "logs", "run", "scratch", "temp", "tmp", "transcode", "transcodes"}
	return slices.Contains(names, name) || strings.HasSuffix(name, "cache") || strings.HasSuffix(name, "-tmp") || strings.HasSuffix(name, "_temp")
}

// declaredVolumeProblems reports the data that containers write to the VOLUME directories of their images.
func (n *node) declaredVolumeProblems(objects *workloads.Objects, pods []*v1.Pod, apps []control.Application) (problems []health.Problem) {
	owners := sync.OnceValue(objects.Owners)
	for _, pod := range pods {
		for _, volume := range n.kubelet.DeclaredVolumes(pod.UID) {
			if isData(pod, volume) {
				problems = append(problems, declaredVolumeProblem(owners().OfPod(pod), volume, apps))
			}
		}
	}
	return problems
}

func declaredVolumeProblem(workload health.Object, volume ephemeral.DeclaredVolume, apps []control.Application) health.Problem {
	remedy := shellword.Remedyf("to keep the files, copy %s into a claim, and mount that at %s; if they are scratch, mount an emptyDir there", volume.HostPath, volume.ContainerPath)
	if i := slices.IndexFunc(apps, func(app control.Application) bool { return slices.Contains(app.Workloads, workload) }); i >= 0 {
		remedy = datacheck.ImageDataRemedy(apps[i].Name, volume.ContainerPath)
	}
	return health.Problem{
		Code:     health.DataInImageVolume,
		Severity: health.Error,
		Object:   workload,
		Field:    volume.ContainerPath,
		Message: fmt.Sprintf("container %s writes to a VOLUME of its image, where no volume is mounted: "+
			"the files are in no backup, and a crash or a reboot erases them", volume.Container),
		Hint: remedy,
	}
}

// imageData measures the VOLUMEs of a pod's containers, and returns those that may have data. It does not set the workload.
func (s *sources) imageData(ctx context.Context, pod *v1.Pod) (data []datacheck.ImageData) {
	if pod.Spec.NodeName == "" || pod.Status.Phase != v1.PodRunning {
		return nil
	}
	s.kubelet.MeasureFiles(ctx, pod)
	for _, volume := range s.kubelet.DeclaredVolumes(pod.UID) {
		// A move takes the directory away, and the measurement of a large one is not repeated immediately.
		if _, err := os.Lstat(volume.HostPath); err == nil && mayBeData(pod, volume) {
			data = append(data, datacheck.ImageData{Container: volume.Container, Path: volume.ContainerPath, Dir: volume.HostPath, IsSmall: !isData(pod, volume)})
		}
	}
	return data
}
