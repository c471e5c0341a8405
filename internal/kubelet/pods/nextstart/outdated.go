package nextstart

import (
	"context"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/configuse"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// outdatedConfig reports the ConfigMaps and Secrets that have changed since a pod's containers read
// them. The remedy depends on the pod's workload, and is left to the caller.
func (n Node) outdatedConfig(ctx context.Context, pod *v1.Pod) []health.Problem {
	status := n.Status(pod.UID)
	runsToCompletion := pod.Spec.RestartPolicy != v1.RestartPolicyAlways
	if status == nil || runsToCompletion {
		return nil
	}

	var changed []string
	for i, c := range criconfig.Containers(pod) {
		if ctx.Err() != nil {
			break
		}
		run := status.Container(c.Name)
		if run == nil || run.ConfigFingerprint == "" {
			continue
		}
		// A container that is down reads the new values when it starts. An init container does not run
		// again, and what it has derived from the old values remains in use.
		runsOnce := i < len(pod.Spec.InitContainers) && !criconfig.IsSidecar(c)
		if run.State == observed.Running || runsOnce {
			changed = append(changed, configuse.Changed(run.ConfigFingerprint, pod, c, n.Object, n.FingerprintKey)...)
		}
	}

	if len(changed) == 0 {
		return nil
	}
	slices.Sort(changed)
	return []health.Problem{{
		Code:     health.ConfigOutdated,
		Severity: health.Warning,
		Object:   health.Pod(pod.Namespace, pod.Name),
		Message:  "the pod still runs with earlier values of " + strings.Join(slices.Compact(changed), " and "),
	}}
}
