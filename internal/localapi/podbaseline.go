package localapi

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"
	corev1conversion "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
)

// validatePod enforces the latest "baseline" where a namespace's label names an older version of Pod Security.
// Upstream's plugin follows the label, and old versions admit ways to the host, such as probes of its loopback address.
// The rule applies to every requester, because controllers create the pods of a limited user.
func (p *limitedUsersPlugin) validatePod(ctx context.Context, a admission.Attributes, pod *core.Pod) error {
	changesContainers := a.GetSubresource() == "" || a.GetSubresource() == "ephemeralcontainers"
	if a.GetOperation() == admission.Delete || !changesContainers || a.GetUserInfo().GetName() == p.kubelet {
		return nil // Rejecting the kubelet's mirror pod would not stop a static pod.
	}
	template, err := templateOf(pod)
	if err != nil || podsecurity.MeetsBaseline(template) {
		return err
	}

	namespace, err := p.namespaceOf(ctx, a)
	if err != nil {
		return err
	}
	policy, err := podsecurity.New(p.defaultLevel, []*corev1.Namespace{namespace})
	if err != nil {
		return err
	}
	violation := policy.Violation(namespace.Name, template)
	if violation == "" {
		return nil
	}

	// A pod that is older than the label can still be updated, as long as the update adds no violation.
	if old, isUpdate := a.GetOldObject().(*core.Pod); isUpdate {
		before, err := templateOf(old)
		if err != nil || policy.Violation(namespace.Name, before) == violation {
			return err
		}
	}
	return forbid(a, errors.New(violation))
}

func templateOf(pod *core.Pod) (*corev1.PodTemplateSpec, error) {
	var converted corev1.Pod
	err := corev1conversion.Convert_core_Pod_To_v1_Pod(pod, &converted, nil)
	return &corev1.PodTemplateSpec{ObjectMeta: converted.ObjectMeta, Spec: converted.Spec}, err
}
