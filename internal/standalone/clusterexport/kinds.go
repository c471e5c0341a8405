package clusterexport

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// The kinds that have rules of their own, as kindOf returns them.
const (
	kindAPIService         = "APIService.apiregistration.k8s.io"
	kindAutoscaler         = "HorizontalPodAutoscaler.autoscaling"
	kindClaim              = "PersistentVolumeClaim"
	kindClusterRole        = "ClusterRole.rbac.authorization.k8s.io"
	kindClusterRoleBinding = "ClusterRoleBinding.rbac.authorization.k8s.io"
	kindConfigMap          = "ConfigMap"
	kindCRD                = "CustomResourceDefinition.apiextensions.k8s.io"
	kindCronJob            = "CronJob.batch"
	kindDaemonSet          = "DaemonSet.apps"
	kindEndpoints          = "Endpoints"
	kindEndpointSlice      = "EndpointSlice.discovery.k8s.io"
	kindJob                = "Job.batch"
	kindLimitRange         = "LimitRange"
	kindMutatingWebhook    = "MutatingWebhookConfiguration.admissionregistration.k8s.io"
	kindNamespace          = "Namespace"
	kindNetworkPolicy      = "NetworkPolicy.networking.k8s.io"
	kindNode               = "Node"
	kindPod                = "Pod"
	kindPriorityClass      = "PriorityClass.scheduling.k8s.io"
	kindResourceClaim      = "ResourceClaim.resource.k8s.io"
	kindRole               = "Role.rbac.authorization.k8s.io"
	kindRoleBinding        = "RoleBinding.rbac.authorization.k8s.io"
	kindRuntimeClass       = "RuntimeClass.node.k8s.io"
	kindSecret             = "Secret"
	kindService            = "Service"
	kindServiceAccount     = "ServiceAccount"
	kindStorageClass       = "StorageClass.storage.k8s.io"
	kindVolume             = "PersistentVolume"
)

// isRuntimeState reports whether the objects of a kind describe one installation at one time, and
// mean nothing in another.
func isRuntimeState(kind string) bool {
	switch kind {
	case "CertificateSigningRequest.certificates.k8s.io", "PodCertificateRequest.certificates.k8s.io",
		"ControllerRevision.apps", "Event", "Event.events.k8s.io", "Lease.coordination.k8s.io",
		"CSINode.storage.k8s.io", "CSIStorageCapacity.storage.k8s.io", "VolumeAttachment.storage.k8s.io",
		"IPAddress.networking.k8s.io", "ServiceCIDR.networking.k8s.io", "ResourceSlice.resource.k8s.io",
		"StorageVersionMigration.storagemigration.k8s.io":
		return true
	default:
		return false
	}
}

// podSpecPath returns where the objects of a kind have the spec of their pods, or nil if they run none.
func podSpecPath(kind string) []string {
	switch kind {
	case kindPod:
		return []string{"spec"}
	case kindCronJob, kindDaemonSet, kindJob, "Deployment.apps", "ReplicaSet.apps", "ReplicationController", "StatefulSet.apps":
		name, _, _ := strings.Cut(kind, ".")
		return strings.Split(workload.TemplatePath(name)+".spec", ".")
	default:
		return nil
	}
}

// isCustom reports whether obj is a custom resource.
func (p *planner) isCustom(obj *object) bool { return p.customKinds.Has(kindOf(obj)) }

// A stage is one file of an export. Each stage needs only the stages before it.
type stage int

const (
	stageDefinitions stage = iota + 1
	stageConfiguration
	stageVolumes
	// Custom resources precede the workloads, so that an operator finds all of its state at its start.
	stageCustomResources
	stageWorkloads
	// stageDuplicateKeys has the workloads that server-side apply rejects; see hasDuplicateKeys.
	stageDuplicateKeys
	// Whatever can reject a request comes last: a webhook's backend may not run yet, and a quota may
	// be lower than what already exists.
	stageAdmission
	// stageClaimLimits has the LimitRanges that limit claims; see splitClaimLimits.
	stageClaimLimits
	// stageRejectedPods has the pods that violate the Pod Security level of their namespace, such as static pods,
	// which are exempt on the node. apply.sh stops at them, so no other object follows them.
	stageRejectedPods
)

func (s stage) String() string {
	return [...]string{
		"definitions", "configuration", "volumes", "custom-resources", "workloads", "more-workloads", "admission", "claim-limits", "rejected-pods",
	}[s-1]
}

func (p *planner) stageOf(obj *object) stage {
	kind := kindOf(obj)
	group := obj.GroupVersionKind().Group
	switch {
	case p.isCustom(obj):
		return stageCustomResources
	case kind == kindNamespace, kind == kindCRD, group == "storage.k8s.io", strings.HasSuffix(obj.GetKind(), "Class"):
		return stageDefinitions
	case kind == kindVolume, kind == kindClaim:
		return stageVolumes
	case podSpecPath(kind) != nil, kind == kindAutoscaler, kind == kindLimitRange:
		return stageWorkloads
	case group == "admissionregistration.k8s.io", kind == kindAPIService, kind == "ResourceQuota":
		return stageAdmission
	default:
		return stageConfiguration
	}
}

// compareObjects orders the objects of a file.
func compareObjects(a, b *object) int {
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(idOf(a), idOf(b)))
}

// rank returns the position of a kind within a file. A ServiceAccount precedes its token Secret, which
// would otherwise be deleted. A volume precedes its claim. A LimitRange follows the pods, which may be
// older than the LimitRange. It precedes the controllers, whose pods need its defaults.
func rank(obj *object) int {
	first := []string{kindNamespace, kindServiceAccount, kindClusterRole, kindRole, kindVolume, kindPod, kindLimitRange}
	if i := slices.Index(first, kindOf(obj)); i >= 0 {
		return i
	}
	return len(first)
}
