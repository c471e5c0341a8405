package clusterexport

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// omits reports whether an object is left out of the export. It also returns the topic of the note that
// explains the omission, or the zero topic if the user need not know.
func (p *planner) omits(obj *object) (bool, topic) {
	kind := kindOf(obj)
	switch {
	case kind == kindVolume: // Even a volume that is being deleted may contain data.
		return p.omitsVolume(obj)
	case p.isBeingDeleted(obj), p.isBuiltIn(obj), p.isGenerated(obj):
		return true, topic{}
	case kind == kindServiceAccount && isAccount(obj) && obj.GetName() != "default":
		return true, topicAccount
	case isAccount(obj):
		return true, topic{}
	case kind == kindStorageClass && isConfiguredClass(obj):
		return true, topicStorageClass
	case (kind == kindPod || kind == kindJob) && obj.GetAnnotations()["helm.sh/hook"] != "":
		return true, topic{}
	case kind == kindPod && hasEnded(obj):
		return true, topicEndedPod
	case readsAsList(obj):
		return true, topicListLike
	default:
		return false, topic{}
	}
}

// readsAsList reports whether kubectl may take an object for a list, and apply its items with the owner's
// permissions. A custom resource can have any field, and YAML's merge key can bring in the field "items".
func readsAsList(obj *object) bool { return has(obj, "items") || has(obj, "<<") }

func (p *planner) isBeingDeleted(obj *object) bool {
	if isMirror(obj) { // its static pod keeps running
		return false
	}
	if obj.GetDeletionTimestamp() != nil {
		return true
	}
	namespace := p.find(kindNamespace, "", obj.GetNamespace())
	return namespace != nil && namespace.GetDeletionTimestamp() != nil
}

// isBuiltIn reports whether the node created an object at its start. A cluster creates these objects itself.
func (p *planner) isBuiltIn(obj *object) bool {
	name := obj.GetName()
	namespace := obj.GetNamespace()
	switch kindOf(obj) {
	case kindNode:
		return true
	case kindNamespace: // The API server itself gives every namespace one label.
		return isSystemNamespace(name) && len(obj.GetLabels()) <= 1 && len(obj.GetAnnotations()) == 0 && !p.needsLevel(obj)
	case kindServiceAccount:
		// The default account of any other namespace is exported. Otherwise a pod there would be rejected
		// until the cluster has created that account.
		customized := len(obj.GetLabels())+len(obj.GetAnnotations()) > 0 || has(obj, "imagePullSecrets") || has(obj, "automountServiceAccountToken")
		return name == "default" && isSystemNamespace(namespace) && !customized
	case kindConfigMap:
		if name == "kube-root-ca.crt" {
			return true
		}
		isOfAPIServer := name == "extension-apiserver-authentication" || name == "kube-apiserver-legacy-service-account-token-tracking"
		return isOfAPIServer && namespace == metav1.NamespaceSystem
	case kindService, kindEndpoints:
		return namespace == metav1.NamespaceDefault && name == "kubernetes"
	case kindEndpointSlice:
		return namespace == metav1.NamespaceDefault && obj.GetLabels()[discoveryv1.LabelServiceName] == "kubernetes"
	case kindPriorityClass:
		return strings.HasPrefix(name, "system-")
	case kindAPIService:
		return !has(obj, "spec", "service")
	case kindClusterRole, kindClusterRoleBinding, kindRole:
		return isDefaultRBAC(obj)
	default:
		return isRuntimeState(kindOf(obj))
	}
}

func isSystemNamespace(name string) bool {
	return slices.Contains([]string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic, corev1.NamespaceNodeLease}, name)
}

// isDefaultRBAC reports whether a role or a binding is one that Kubernetes or Holdfast creates. It checks
// the name as well as the label, because a user's copy of a default role has that label too.
func isDefaultRBAC(obj *object) bool {
	switch name := obj.GetName(); name {
	case "holdfast.dev:kubelet", "holdfast.dev:node", "system:aggregated-metrics-reader":
		return true
	case "cluster-admin", "admin", "edit", "view", "extension-apiserver-authentication-reader":
		return hasDefaultsLabel(obj)
	default:
		return strings.HasPrefix(name, "system:") && hasDefaultsLabel(obj)
	}
}

func hasDefaultsLabel(obj *object) bool {
	return obj.GetLabels()["kubernetes.io/bootstrapping"] == "rbac-defaults"
}

// isGenerated reports whether a controller creates an object again in the cluster. Other objects
// with an owner, such as an operator's Secrets, may contain state that exists nowhere else.
func (p *planner) isGenerated(obj *object) bool {
	kind := kindOf(obj)
	owner := metav1.GetControllerOf(obj)
	switch {
	case kind == kindEndpoints:
		service := p.find(kindService, obj.GetNamespace(), obj.GetName())
		return service != nil && has(service, "spec", "selector")
	case owner == nil, isMirror(obj):
		return false
	case owner.APIVersion == "v1" && (owner.Kind == kindPod || owner.Kind == kindNode):
		return true
	default:
		return podSpecPath(kind) != nil || kind == kindEndpointSlice || kind == kindResourceClaim
	}
}

// isAccount reports whether an object belongs to the users of "holdfast kubeconfig --user".
func isAccount(obj *object) bool {
	switch kindOf(obj) {
	case kindNamespace:
		return obj.GetName() == wellknown.AccountsNamespace
	case kindRoleBinding, kindClusterRoleBinding:
		if strings.HasPrefix(obj.GetName(), wellknown.AccountBindingPrefix) {
			return true
		}
	}
	return obj.GetNamespace() == wellknown.AccountsNamespace
}

// isConfiguredClass reports whether the node created a StorageClass from its configuration.
func isConfiguredClass(class *object) bool {
	_, ok := class.GetLabels()[wellknown.ConfiguredClass]
	return ok
}

func isMirror(obj *object) bool {
	return kindOf(obj) == kindPod && obj.GetAnnotations()[staticpod.MirrorAnnotation] != ""
}

// hasEnded reports whether a pod would never run again on the node. That is false for an evicted static
// pod, which the kubelet starts again.
func hasEnded(pod *object) bool {
	phase := corev1.PodPhase(field(pod, "status", "phase"))
	isTerminal := phase == corev1.PodSucceeded || phase == corev1.PodFailed
	wouldRestart := isMirror(pod) && !runsOnce(pod)
	return isTerminal && !wouldRestart
}

func runsOnce(pod *object) bool {
	return field(pod, "spec", "restartPolicy") != string(corev1.RestartPolicyAlways)
}
