package workloads

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// An ImageUser is a workload or pod that names an image.
type ImageUser struct {
	Object health.Object
	// Idle means that it starts no pod until it is scaled up or resumed.
	Idle bool
}

// ImageUsers returns the pods and then the workloads that need an image for their next start. ref is a
// fully qualified name.
func (o *Objects) ImageUsers(ref string) []ImageUser {
	refs := []string{ref}
	var users []ImageUser
	for _, pod := range o.Pods {
		active := !HasEnded(pod) && pod.DeletionTimestamp == nil
		if active && criconfig.UsesAnyImage(pod, refs) {
			users = append(users, ImageUser{Object: Ref("Pod", pod)})
		}
	}
	for _, w := range o.Workloads() {
		finished := w.outcome == control.WorkloadComplete || w.outcome == control.WorkloadFailed
		if finished || w.Template == nil || !criconfig.UsesAnyImage(&v1.Pod{Spec: w.Template.Spec}, refs) {
			continue
		}
		idle := w.Desired == 0
		if w.Object.Kind == "CronJob" {
			idle = w.outcome == control.WorkloadPaused
		}
		users = append(users, ImageUser{Object: w.Object, Idle: idle})
	}
	return users
}
