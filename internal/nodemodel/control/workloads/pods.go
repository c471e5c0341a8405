package workloads

import (
	"context"
	"strings"

	v1 "k8s.io/api/core/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// HasEnded reports whether a pod will not run again.
func HasEnded(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
}

// ContainerStatuses returns the statuses of a pod's containers, init containers first.
func ContainerStatuses(pod *v1.Pod) []*v1.ContainerStatus {
	var all []*v1.ContainerStatus
	for _, statuses := range [][]v1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range statuses {
			all = append(all, &statuses[i])
		}
	}
	return all
}

// Condition returns a condition of a pod, or zero.
func Condition(pod *v1.Pod, kind v1.PodConditionType) v1.PodCondition {
	_, c := podutil.GetPodCondition(&pod.Status, kind)
	return ptr.Deref(c, v1.PodCondition{})
}

// IsFailedWait reports whether a container waits because of a failure, and not merely to be started.
// why is the reason in the container's waiting state.
func IsFailedWait(why string) bool {
	switch why {
	case "", reason.ContainerCreating, reason.PodInitializing, reason.RestartingAllContainers, reason.ContainerStatusUnknown:
		return false
	default:
		return true
	}
}

// ClaimsOf returns the claims that a pod mounts.
func ClaimsOf(pod *v1.Pod) []health.Object {
	var claims []health.Object
	for _, name := range workload.Claims(pod) {
		claims = append(claims, Claim(pod.Namespace, name))
	}
	return claims
}

// The bounds of a problem's excerpt of a log.
const (
	tailLines = 5
	// tailBytes is the most that is read. The API counts the bytes from the first of the lines.
	tailBytes = 64 << 10
	lineBytes = 300
)

// LogTail returns the last lines of the container log that a problem refers to.
// It returns "" if they cannot be read, as when the container has just been restarted.
func LogTail(ctx context.Context, client corev1.PodsGetter, p health.Problem) string {
	options := &v1.PodLogOptions{
		Container:  p.Log.Container,
		Previous:   p.Log.Previous,
		TailLines:  new(int64(tailLines)),
		LimitBytes: new(int64(tailBytes)),
	}
	data, err := client.Pods(p.Object.Namespace).GetLogs(p.Pod, options).DoRaw(ctx)
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimRight(string(data), "\r\n"), "\n")
	for i, line := range lines {
		if len(line) > lineBytes {
			lines[i] = strings.ToValidUTF8(line[:lineBytes], "") + "…"
		}
	}
	return strings.Join(lines, "\n")
}
