package workloads

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Ref refers to an API object of a kind.
func Ref(kind string, object metav1.Object) health.Object {
	return health.Object{Kind: kind, Namespace: object.GetNamespace(), Name: object.GetName()}
}

// Claim refers to a PersistentVolumeClaim.
func Claim(namespace, name string) health.Object {
	return health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name}
}

// TargetOf returns the workload that an autoscaler scales.
func TargetOf(a *autoscalingv2.HorizontalPodAutoscaler) health.Object {
	return health.Object{Kind: a.Spec.ScaleTargetRef.Kind, Namespace: a.Namespace, Name: a.Spec.ScaleTargetRef.Name}
}

// Owners maps each controller to the workload that a user wrote: a ReplicaSet to its Deployment, a
// Job to its CronJob, and any other controller to itself.
type Owners map[objectref.ID]health.Object

// Owners indexes the controllers.
func (o *Objects) Owners() Owners {
	owners := Owners{}
	for _, w := range o.Workloads() {
		owners[objectref.Of(w.Meta)] = w.Object
	}
	for _, r := range o.ReplicaSets {
		owners[objectref.Of(r)] = ownerOfKind(r, "ReplicaSet", "Deployment")
	}
	for _, j := range o.Jobs {
		owners[objectref.Of(j)] = ownerOfKind(j, "Job", "CronJob")
	}
	return owners
}

// ownerOfKind returns the object's controller if that is of ownerKind. Otherwise it returns the object
// itself, which is of kind.
func ownerOfKind(object metav1.Object, kind, ownerKind string) health.Object {
	if controlledBy(object, ownerKind) {
		owner := workload.Key{Kind: ownerKind, Namespace: object.GetNamespace(), Name: metav1.GetControllerOfNoCopy(object).Name}
		if owner.IsValid() {
			return health.Object(owner)
		}
	}
	return Ref(kind, object)
}

func controlledBy(object metav1.Object, kind string) bool {
	owner := metav1.GetControllerOfNoCopy(object)
	return owner != nil && owner.Kind == kind
}

// OfPod returns a pod's workload, or the pod itself if it has no controller.
func (o Owners) OfPod(pod *v1.Pod) health.Object {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind == "Node" { // a Node owns the mirror of a static pod
		return Ref("Pod", pod)
	}
	if known, ok := o[objectref.Resolve(pod, owner.UID)]; ok {
		return known
	}
	if !(workload.Key{Kind: owner.Kind, Name: owner.Name}).IsValid() {
		return Ref("Pod", pod)
	}
	// The controllers may be unreadable at the moment. The Deployment is then derived from the ReplicaSet's
	// name, so that a problem goes on naming the same object.
	name, ok := strings.CutSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
	if ok && owner.Kind == "ReplicaSet" {
		return health.Object{Kind: "Deployment", Namespace: pod.Namespace, Name: name}
	}
	return health.Object{Kind: owner.Kind, Namespace: pod.Namespace, Name: owner.Name}
}

// SetWorkloads sets the workload of each row whose pod has a controller.
func (o *Objects) SetWorkloads(rows []control.Pod) {
	owners := o.Owners()
	byPod := map[health.Object]health.Object{}
	for _, pod := range o.Pods {
		if workload := owners.OfPod(pod); workload.Kind != "Pod" {
			byPod[Ref("Pod", pod)] = workload
		}
	}
	for i, row := range rows {
		rows[i].Workload = byPod[health.Pod(row.Namespace, row.Name)]
	}
}
