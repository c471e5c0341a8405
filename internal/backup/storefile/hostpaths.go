package storefile

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A template describes the pods of a workload, or a single pod.
type template struct {
	object health.Object
	*corev1.PodTemplateSpec
}

// addTemplate adds an encoded pod or workload, if it has volumes that concern backups.
func (s *summary) addTemplate(value []byte) {
	object, kind, err := scheme.Codecs.UniversalDeserializer().Decode(value, nil, nil)
	meta, hasMeta := object.(metav1.Object)
	if err != nil || !hasMeta {
		return // an object that the API cannot read runs no pod
	}
	pods := templateOf(object)
	if pods == nil {
		return
	}
	if writable := hostvolume.Writable(pods.Spec); len(writable) > 0 {
		if s.WritableSince == nil {
			s.WritableSince = claimdata.FirstTimes{}
		}
		s.WritableSince.Add(meta.GetCreationTimestamp().Time, writable...)
	}
	pod, isPod := object.(*corev1.Pod)
	if isPod {
		s.Mounts.Add(pod)
	}
	if isPod && (pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed) {
		// The pod needs no backup, but the links that it has created remain.
		s.Host.Writable = append(s.Host.Writable, hostvolume.Writable(pod.Spec)...)
		return
	}

	usesHost := len(hostvolume.List(pods.Annotations, pods.Spec)) > 0 || len(hostvolume.ReadOnly(pods.Spec)) > 0
	if usesHost || len(workload.PersistentClaims(&pods.Spec)) > 1 {
		s.templates = append(s.templates, template{health.Object{Kind: kind.Kind, Namespace: meta.GetNamespace(), Name: meta.GetName()}, pods})
	}
}

func templateOf(object runtime.Object) *corev1.PodTemplateSpec {
	if pod, ok := object.(*corev1.Pod); ok {
		return &corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
	}
	pods, _ := workload.Template(object)
	return pods
}

// addVolumes adds the volumes of all templates, once all namespaces have been read.
func (s *summary) addVolumes(podSecurity string) error {
	policy, err := podsecurity.New(podSecurity, s.namespaces)
	if err != nil {
		return err
	}
	s.Host.IsRestricted = policy.IsRestrictive()

	for _, t := range s.templates {
		names := s.Host.Add(policy, t.object, t.PodTemplateSpec)
		if paths := hostvolume.ReadOnly(t.Spec); len(paths) > 0 && policy.Admits(t.object.Namespace, t.PodTemplateSpec) {
			s.ReadOnly = append(s.ReadOnly, paths...)
		}
		for _, claim := range workload.PersistentClaims(&t.Spec) {
			names = append(names, t.object.Namespace+"/"+claim)
		}
		if t.object.Kind == "Pod" && len(names) > 1 {
			s.VolumesOfPods = append(s.VolumesOfPods, names)
		}
	}
	return nil
}
