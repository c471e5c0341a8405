package workloads

import (
	"context"
	"os"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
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
	return excerpt(string(data))
}

// RetainedLogTail is LogTail for a pod that is gone. exits are those of a node's journal, oldest first.
func RetainedLogTail(ctx context.Context, exits []journal.Exit, p health.Problem) string {
	for _, exit := range slices.Backward(exits) {
		if exit.Namespace != p.Object.Namespace || exit.Pod != p.Pod || exit.Container != p.Log.Container || !exit.Failed() {
			continue
		}
		var log strings.Builder
		open := func() (*os.File, error) { return os.Open(exit.Path) }
		if crilog.Read(ctx, crilog.Options{Open: open, Stdout: &log, Stderr: &log, Tail: new(int64(tailLines)), Limit: new(int64(tailBytes))}) != nil {
			return ""
		}
		return excerpt(log.String())
	}
	return ""
}

// excerpt cuts the lines of a log to lineBytes.
func excerpt(log string) string {
	lines := strings.Split(strings.TrimRight(log, "\r\n"), "\n")
	for i, line := range lines {
		if len(line) > lineBytes {
			lines[i] = strings.ToValidUTF8(line[:lineBytes], "") + "…"
		}
	}
	return strings.Join(lines, "\n")
}
