package writers

import (
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

const (
	kindDeployment  = "Deployment"
	kindStatefulSet = "StatefulSet"
	kindDaemonSet   = "DaemonSet"
	kindPod         = "Pod"
	kindClaim       = "PersistentVolumeClaim"
)

// hasController reports whether a workload has a controller that replaces its pods.
func hasController(key workload.Key) bool {
	return key.Kind == kindDeployment || key.Kind == kindStatefulSet || key.Kind == kindDaemonSet
}

// isLongRunning reports whether a pod is meant to run until it is replaced, unlike the pod of a Job.
func isLongRunning(w succession.Writer) bool {
	return hasController(w.Workload) || (w.Static && w.Pod.Spec.RestartPolicy == v1.RestartPolicyAlways)
}

// A podSet is the set of pods that one version of a workload asks for. The zero value asks for none.
type podSet struct {
	key      workload.Key
	replicas int32
	// spec returns the spec of a replica. The replicas differ only if hasOwnClaims is set.
	spec         func(replica int32) *v1.PodSpec
	hasOwnClaims bool
}

// podSetOf returns the zero value for an object that is not long-running, and for nil.
func podSetOf(obj runtime.Object) podSet {
	of := func(kind string, m metav1.ObjectMeta, replicas *int32, spec *v1.PodSpec) podSet {
		key := workload.Key{Kind: kind, Namespace: m.Namespace, Name: m.Name}
		return podSet{key: key, replicas: ptr.Deref(replicas, 1), spec: func(int32) *v1.PodSpec { return spec }}
	}
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		return of(kindDeployment, obj.ObjectMeta, obj.Spec.Replicas, &obj.Spec.Template.Spec)
	case *appsv1.DaemonSet:
		return of(kindDaemonSet, obj.ObjectMeta, nil, &obj.Spec.Template.Spec)
	case *appsv1.StatefulSet:
		s := of(kindStatefulSet, obj.ObjectMeta, obj.Spec.Replicas, nil)
		s.spec = func(replica int32) *v1.PodSpec { return poddata.ReplicaSpec(obj, replica) }
		s.hasOwnClaims = len(obj.Spec.VolumeClaimTemplates) > 0
		return s
	case *v1.Pod:
		if obj.Spec.RestartPolicy == v1.RestartPolicyAlways {
			return of(kindPod, obj.ObjectMeta, nil, &obj.Spec)
		}
	}
	return podSet{}
}

// podSetOfPods returns the set that consists of some existing pods of a workload.
func podSetOfPods(key workload.Key, pods []*v1.Pod) podSet {
	spec := func(replica int32) *v1.PodSpec { return &pods[replica].Spec }
	return podSet{key: key, replicas: int32(len(pods)), spec: spec, hasOwnClaims: true}
}

// maxReplicas is how many replicas of a StatefulSet have their claims reserved. It can ask for billions, but no node
// runs more. [excessReplicas] reports the others.
const maxReplicas = 1000

// specs returns the distinct specs of the replicas.
func (s podSet) specs() []*v1.PodSpec {
	count := min(s.replicas, 1)
	if s.hasOwnClaims {
		count = min(s.replicas, maxReplicas)
	}
	var specs []*v1.PodSpec
	for replica := range count {
		specs = append(specs, s.spec(replica))
	}
	return specs
}

func (s podSet) programs() (programs []poddata.Program) {
	for _, spec := range s.specs() {
		programs = append(programs, poddata.Programs(s.key.Namespace, spec)...)
	}
	return programs
}

func (s podSet) written() (data []poddata.Location) {
	for _, spec := range s.specs() {
		data = append(data, poddata.Written(s.key.Namespace, spec)...)
	}
	return data
}

// DeclaresSharing reports whether a workload or its pod template declares sharing. obj may be nil.
func DeclaresSharing(obj runtime.Object) bool {
	if template, _ := workload.Template(obj); template != nil && poddata.DeclaresSharing(template.Annotations) {
		return true
	}
	return obj != nil && poddata.DeclaresSharing(metaOf(obj).GetAnnotations())
}

// hasSameTemplate reports whether two pods of one workload are of the same version.
func hasSameTemplate(a, b *v1.Pod) bool {
	const deployments, others = appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey
	return a.Labels[deployments] == b.Labels[deployments] && a.Labels[others] == b.Labels[others]
}

// keyOf returns the key of a workload, and whether it is one of Kubernetes' own controllers.
func keyOf(w workload.Key) (key manifest.Key, isBuiltIn bool) {
	key = manifest.Key{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name}
	switch w.Kind {
	case kindDeployment, kindStatefulSet, kindDaemonSet, "ReplicaSet":
		key.Group = "apps"
	case "Job", "CronJob":
		key.Group = "batch"
	}
	return key, key.Group != "" || w.Kind == "ReplicationController"
}

// metaOf returns the metadata of a typed object.
func metaOf(obj runtime.Object) metav1.Object { return obj.(metav1.Object) }
