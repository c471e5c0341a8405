package clusterexport

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// An entry is an object that is exported.
type entry struct {
	// original is the object on the node, and exported is its rewritten copy.
	original, exported *object
	// stage selects the file that the object is written to.
	stage stage
}

// convert rewrites e.exported, which starts as a copy of the original.
func (p *planner) convert(e *entry) error {
	if err := p.convertKind(e.original, e.exported); err != nil {
		return err
	}
	if path := podSpecPath(kindOf(e.original)); path != nil {
		err := edit(e.exported, func(spec *corev1.PodSpec) {
			p.convertPodSpec(e.original, spec)
			if hasDuplicateKeys(spec) {
				e.stage = stageDuplicateKeys
			}
		}, path...)
		if err != nil {
			return err
		}
		if err := p.checkLevel(e, path); err != nil {
			return err
		}
	}
	cleanMetadata(e.exported)
	if !p.isCustom(e.original) { // without the subresource, a custom resource's status is ordinary data
		delete(e.exported.Object, "status")
	}
	return nil
}

func (p *planner) convertKind(original, obj *object) error {
	switch kindOf(obj) {
	case kindNamespace:
		delete(obj.Object, "spec")
		p.labelLevel(obj)
	case kindClusterRole:
		if has(obj, "aggregationRule") { // A controller fills in the rules of an aggregated role.
			delete(obj.Object, "rules")
		}
	case kindSecret:
		return p.convertSecret(obj)
	case kindService:
		return edit(obj, func(service *corev1.Service) { p.convertService(original, service) })
	case kindJob:
		return edit(obj, func(job *batchv1.Job) { p.convertJob(original, job) })
	case kindPod:
		return edit(obj, func(pod *corev1.Pod) { p.convertPod(original, pod) })
	case kindVolume:
		return edit(obj, func(pv *corev1.PersistentVolume) { p.convertVolume(original, pv) })
	case kindClaim:
		return edit(obj, func(claim *corev1.PersistentVolumeClaim) { p.convertClaim(original, claim) })
	}
	return nil
}

// cleanMetadata removes all metadata that the user did not declare. The controllers in the cluster add
// their finalizers again. apply.sh adds the owner references again, which need the new UIDs.
func cleanMetadata(obj *object) {
	name := obj.GetName()
	namespace := obj.GetNamespace()
	labels := obj.GetLabels()
	annotations := obj.GetAnnotations()
	delete(obj.Object, "metadata")
	obj.SetName(name)
	obj.SetNamespace(namespace)
	obj.SetLabels(withoutManagedKeys(labels))
	obj.SetAnnotations(withoutManagedKeys(annotations))
}

// withoutManagedKeys removes the labels or annotations that Kubernetes and Holdfast maintain. It returns
// nil if none is left.
func withoutManagedKeys(entries map[string]string) map[string]string {
	maps.DeleteFunc(entries, func(key, _ string) bool {
		switch key {
		case localpv.AnnIdentity, localpv.AnnSkipIdentityCheck: // Holdfast's kubelet checks the disk in a cluster too
			return false
		case "deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation", corev1.ServiceAccountUIDKey,
			"pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller", "volume.kubernetes.io/selected-node",
			"volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner", "volume.kubernetes.io/storage-resizer":
			return true
		default:
			return strings.HasPrefix(key, "holdfast.dev/") || strings.HasPrefix(key, "kubernetes.io/config.")
		}
	})
	if len(entries) == 0 {
		return nil
	}
	return entries
}

func (p *planner) convertSecret(secret *object) error {
	switch field(secret, "type") {
	case string(corev1.SecretTypeServiceAccountToken): // the cluster fills these keys in
		for _, key := range []string{corev1.ServiceAccountTokenKey, corev1.ServiceAccountRootCAKey, corev1.ServiceAccountNamespaceKey} {
			unstructured.RemoveNestedField(secret.Object, "data", key)
		}
		p.note(topicToken, secret, "")
	case helmSecretType:
		return p.convertRelease(secret)
	}
	return nil
}

// convertService leaves the addresses to the cluster, whose range may differ. Node ports are
// retained, because clients outside know them.
func (p *planner) convertService(original *object, service *corev1.Service) {
	spec := &service.Spec
	if spec.ClusterIP != corev1.ClusterIPNone {
		if spec.ClusterIP != "" && setsClusterIP(service) {
			p.note(topicClusterIP, original, spec.ClusterIP)
		}
		spec.ClusterIP = ""
	}
	spec.ClusterIPs = nil

	policy := ptr.Deref(spec.IPFamilyPolicy, corev1.IPFamilyPolicySingleStack)
	requiresIPv6 := policy != corev1.IPFamilyPolicyPreferDualStack && slices.Contains(spec.IPFamilies, corev1.IPv6Protocol)
	if requiresIPv6 && has(original, "spec", "selector") {
		p.note(topicIPv6, original, "")
	} else {
		spec.IPFamilies = nil
	}

	if spec.Type == corev1.ServiceTypeLoadBalancer && spec.LoadBalancerClass == nil {
		spec.AllocateLoadBalancerNodePorts = nil // The node has turned it off, but a cloud's load balancer needs node ports.
		var ports []string
		for _, port := range spec.Ports {
			if port.NodePort != 0 {
				ports = append(ports, fmt.Sprintf("port %d has node port %d", port.Port, port.NodePort))
			}
		}
		p.note(topicLoadBalancer, original, strings.Join(ports, ", "))
	}
}

// setsClusterIP reports whether a client chose the address. An allocated address has no field manager.
func setsClusterIP(service *corev1.Service) bool {
	return slices.ContainsFunc(service.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.FieldsV1 != nil && strings.Contains(m.FieldsV1.GetRawString(), `"f:clusterIP"`)
	})
}

// convertJob suspends a Job, because its progress is in its status, which is not exported. A finished Job
// is exported too, or the next "helm upgrade" or "kubectl apply" would create and run it.
func (p *planner) convertJob(original *object, job *batchv1.Job) {
	if !ptr.Deref(job.Spec.ManualSelector, false) { // The generated selector and labels contain the Job's UID.
		job.Spec.Selector = nil
		for _, labels := range []map[string]string{job.Labels, job.Spec.Template.Labels} {
			delete(labels, batchv1.ControllerUidLabel)
			delete(labels, "controller-uid")
		}
	}
	finished := slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
		return (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) && c.Status == corev1.ConditionTrue
	})
	switch {
	case finished:
		p.note(topicFinishedJob, original, "")
	case !ptr.Deref(job.Spec.Suspend, false):
		p.note(topicUnfinishedJob, original, "")
	}
	job.Spec.Suspend = new(true)
}
