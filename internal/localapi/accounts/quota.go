package accounts

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// quotaManifest counts only objects. With a quota of CPU or memory, the API would reject every pod without requests.
const quotaManifest = `apiVersion: v1
kind: ResourceQuota
metadata:
  name: limited-users
  namespace: %q
spec:
  hard:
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
	return fmt.Sprintf(quotaManifest, namespace), nil
}
