package rules

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// adviseRecreate extends the remedy of a new pod that may be failing because its rollout retains the old pod.
// On a standalone node the two compete for everything: ports, devices, memory, quota and the locks of files.
func (e *evaluation) adviseRecreate(problems []health.Problem) {
	if !e.isStandalone() {
		return
	}
	for _, d := range e.Deployments {
		if !poddata.Surges(d) || d.Status.Replicas <= d.Status.UpdatedReplicas {
			continue
		}
		for i := range problems {
			if p := &problems[i]; p.Object == workloads.Ref("Deployment", d) && mayWaitForOldPod(p.Code, d) {
				p.Hint += "; " + poddata.OldPodRemedy
			}
		}
	}
}

// mayWaitForOldPod reports whether the old pod of a Deployment can cause a problem of the new pod.
func mayWaitForOldPod(code health.Code, d *appsv1.Deployment) bool {
	switch code {
	case health.PodUnschedulable, health.PodCreateFailed:
		return true
	case health.CrashLoop, health.PodNotReady, health.RolloutStuck:
		return poddata.MayHoldLock(&d.Spec.Template.Spec)
	default:
		return false
	}
}
