package accounts

import (
	"context"
	"fmt"
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

// quotaManifest counts only objects. With a quota of CPU or memory, the API would reject every pod without requests.
const quotaManifest = `apiVersion: v1
kind: ResourceQuota
metadata:
  name: limited-users
  namespace: %q
spec:
  hard:
    # These Services publish ports of the host, also on localhost. The numbers are those of the existing Services.
    services.loadbalancers: %d
    services.nodeports: %d
    # Set this to 0 if the node itself downloads through your ingress controller.
    count/ingresses.networking.k8s.io: 50
    pods: 50
    services: 50
    persistentvolumeclaims: 50
    configmaps: 200
    secrets: 500 # Helm keeps ten for each release
    count/pods: 500 # includes those that have finished
    count/deployments.apps: 50
    count/replicasets.apps: 600
    count/statefulsets.apps: 50
    count/daemonsets.apps: 20
    count/jobs.batch: 300
    count/cronjobs.batch: 50
    count/networkpolicies.networking.k8s.io: 100
`

// SuggestQuota returns the manifest of a ResourceQuota for limited users, or "" if the namespace has a quota.
func (m *Manager) SuggestQuota(ctx context.Context, namespace string) (string, error) {
	quotas, err := m.api.CoreV1().ResourceQuotas(namespace).List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return "", fmt.Errorf("list quotas: %w", err)
	}
	if len(quotas.Items) > 0 {
		return "", nil
	}

	// With less than the present usage, the node could not create one of the owner's Services again.
	services, err := m.api.CoreV1().Services(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("list Services: %w", err)
	}
	var loadBalancers, nodePorts int
	for _, service := range services.Items {
		if service.Spec.Type == corev1.ServiceTypeLoadBalancer {
			loadBalancers++
		}
		for _, port := range service.Spec.Ports {
			if port.NodePort != 0 {
				nodePorts++
			}
		}
	}
	return fmt.Sprintf(quotaManifest, namespace, loadBalancers, nodePorts), nil
}

// RoleWrites reports whether a cluster role lets its holders write objects. Unlike an access review, it does not
// depend on a binding that the API's cache may not have yet.
func (m *Manager) RoleWrites(ctx context.Context, name string) (bool, error) {
	role, err := m.api.RbacV1().ClusterRoles().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return false, fmt.Errorf("role %q: %w", name, err)
	}
	writes := func(verb string) bool {
		return slices.Contains([]string{"create", "update", "patch", rbacv1.VerbAll}, verb)
	}
	return slices.ContainsFunc(role.Rules, func(r rbacv1.PolicyRule) bool { return slices.ContainsFunc(r.Verbs, writes) }), nil
}

// ServiceAccountWrites reports whether a service account may create workloads, Services or Secrets in its own namespace.
func (m *Manager) ServiceAccountWrites(ctx context.Context, namespace, name string) (bool, error) {
	for resource, group := range map[string]string{"pods": "", "deployments": "apps", "jobs": "batch", "services": "", "secrets": ""} {
		review, err := m.api.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				User: serviceaccount.MakeUsername(namespace, name), Groups: serviceaccount.MakeGroupNames(namespace),
				ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: "create", Group: group, Resource: resource},
			},
		}, metav1.CreateOptions{})
		if err != nil {
			return false, fmt.Errorf("review the access of %s/%s: %w", namespace, name, err)
		}
		if review.Status.Allowed {
			return true, nil
		}
	}
	return false, nil
}
