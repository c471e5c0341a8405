package rollout

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// Restore returns the documents of an application after a rollback from the active documents to the good
// ones. They are the good documents, except for the kinds that cannot return: see isIrreversible.
func Restore(good, active []manifest.Document) []manifest.Document {
	var docs []manifest.Document
	for _, d := range good {
		current, exists := Find(active, d.Key)
		switch {
		case IsJob(d.Key), exists && isIrreversible(d):
		case exists && !bytes.Equal(current.Written, d.Written):
			docs = append(docs, retainingClaims(d))
		default:
			docs = append(docs, d)
		}
	}
	for _, d := range active {
		if isIrreversible(d) {
			docs = append(docs, d)
		}
	}
	return docs
}

// retainingClaims returns a document whose application deletes no claim, even if it scales a StatefulSet down.
func retainingClaims(d manifest.Document) manifest.Document {
	set, ok := d.Object.(*appsv1.StatefulSet)
	if !ok || set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled != appsv1.DeletePersistentVolumeClaimRetentionPolicyType { // the parser sets a policy
		return d
	}
	set = set.DeepCopy()
	set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	d.Object = set
	// Written is canonical JSON, so the field has only this spelling.
	d.Written = bytes.ReplaceAll(d.Written, []byte(`"whenScaled":"Delete"`), []byte(`"whenScaled":"Retain"`))
	return d
}

// isIrreversible reports whether a return to an earlier version of a document could harm data, or cannot
// work. An earlier Job would run again, a claim cannot shrink, an earlier reclaim policy may erase a
// volume, and an earlier CRD drops the fields that it does not know.
func isIrreversible(d manifest.Document) bool {
	switch d.Key.Group {
	case "":
		return d.Key.Kind == "PersistentVolumeClaim" || d.Key.Kind == "PersistentVolume"
	case "apiextensions.k8s.io":
		return true
	default:
		return IsJob(d.Key)
	}
}

// InTheWay returns the removed objects that are pruned immediately. All others stay until the revision is good, so
// that their pods serve meanwhile. A workload that no Service leads to any more would only take the capacity that
// its successor needs.
func (e Edit) InTheWay() []manifest.Document {
	remaining := slices.Concat(e.After, slices.DeleteFunc(e.Removed(), mayInterfere))
	return slices.DeleteFunc(e.Removed(), func(d manifest.Document) bool {
		isCutOff := IsLongRunning(d.Key) && hasService(d, e.Before) && !hasService(d, remaining)
		return !mayInterfere(d) && !isCutOff && !grantsOnlyOthers(d, e.Before)
	})
}

// RBAC also knows service accounts as groups and as users.
const (
	serviceAccountsGroup     = "system:serviceaccounts"
	serviceAccountUserPrefix = "system:serviceaccount:"
)

// grantsOnlyOthers reports whether d is a role binding that no pod of the application docs can need. Its removal does not wait for
// a trial, which the user who loses the role may be able to prolong.
func grantsOnlyOthers(d manifest.Document, docs []manifest.Document) bool {
	var subjects []rbacv1.Subject
	switch binding := d.Object.(type) {
	case *rbacv1.RoleBinding:
		subjects = binding.Subjects
	case *rbacv1.ClusterRoleBinding:
		subjects = binding.Subjects
	default:
		return false
	}
	return !slices.ContainsFunc(subjects, func(s rbacv1.Subject) bool {
		switch s.Kind {
		case rbacv1.GroupKind:
			return strings.HasPrefix(s.Name, serviceAccountsGroup) && s.Name != serviceAccountsGroup+":"+wellknown.AccountsNamespace
		case rbacv1.ServiceAccountKind:
			return hasAccount(docs, cmp.Or(s.Namespace, d.Key.Namespace), s.Name)
		default:
			account, isAccount := strings.CutPrefix(s.Name, serviceAccountUserPrefix)
			namespace, name, _ := strings.Cut(account, ":")
			return isAccount && hasAccount(docs, namespace, name)
		}
	})
}

// hasAccount reports whether a workload among docs uses a service account, or docs define the account, perhaps for the
// pods of an operator or a chart. The accounts that "holdfast kubeconfig" gives to users are not for pods.
func hasAccount(docs []manifest.Document, namespace, name string) bool {
	return namespace != wellknown.AccountsNamespace && slices.ContainsFunc(docs, func(d manifest.Document) bool {
		if d.Key.Namespace != namespace {
			return false
		}
		if pod, _ := d.Pod(); pod != nil {
			return name == cmp.Or(pod.Spec.ServiceAccountName, "default")
		}
		return d.Key.Group == "" && d.Key.Kind == rbacv1.ServiceAccountKind && d.Key.Name == name
	})
}

// hasService reports whether a Service among docs selects the pods of a workload.
func hasService(d manifest.Document, docs []manifest.Document) bool {
	pod, _ := d.Pod()
	return slices.ContainsFunc(docs, func(other manifest.Document) bool {
		service, isService := other.Object.(*v1.Service)
		return isService && workloads.Selects(service, d.Key.Namespace, pod.Labels)
	})
}

// mayInterfere reports whether a removed object could prevent a new revision from working, or do harm next to it.
func mayInterfere(d manifest.Document) bool {
	switch obj := d.Object.(type) {
	case *v1.Service:
		return obj.Spec.Type != v1.ServiceTypeClusterIP || obj.Spec.ClusterIP != "" || len(obj.Spec.ExternalIPs) > 0
	case *appsv1.Deployment:
		return obj.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType || isExclusive(d)
	case *appsv1.StatefulSet, *appsv1.DaemonSet:
		return isExclusive(d)
	case *batchv1.CronJob:
		return true
	default:
		return IsAdmissionRule(d) || strings.HasSuffix(d.Key.Group, "networking.k8s.io")
	}
}

// isExclusive reports whether the pods of a workload hold a volume or a port of the host.
func isExclusive(d manifest.Document) bool {
	pod, _ := d.Pod()
	if pod == nil {
		return false
	}
	return len(HostPortsOf(d)) > 0 || pod.Spec.HostNetwork || len(HostPathsOf(d)) > 0 || storageOf([]manifest.Document{d}) != ""
}

// HostPortsOf returns the ports of the host that a Service or a workload names.
func HostPortsOf(d manifest.Document) []int32 {
	var ports []int32
	if service, ok := d.Object.(*v1.Service); ok {
		for _, p := range service.Spec.Ports {
			ports = append(ports, p.NodePort)
			if service.Spec.Type == v1.ServiceTypeLoadBalancer {
				ports = append(ports, p.Port)
			}
		}
	}
	if pod, _ := d.Pod(); pod != nil {
		for _, r := range hostport.OfPod(ObjectOf(d.Key), nil, &pod.Spec) {
			ports = append(ports, r.Number)
		}
	}
	return slices.DeleteFunc(ports, func(port int32) bool { return port == 0 })
}
