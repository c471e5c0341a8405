// Package provisionertest runs the local volume provisioner against a real control plane. Each test
// creates its own [Node], with its own StorageClass and discovery directory, so that tests can
// share a [Cluster] and run in parallel.
package provisionertest

import (
	"context"
	"sync/atomic"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A Cluster is a control plane with accounts for provisioners.
type Cluster struct {
	*controlplane.Test
	// Client is an administrator's, without a rate limit.
	Client kubernetes.Interface
	// UpstreamKubeconfig has the permissions of upstream's chart, and HoldfastKubeconfig can also
	// patch PVs.
	UpstreamKubeconfig, HoldfastKubeconfig string

	names atomic.Int32
}

// Start runs a cluster until t ends.
func Start(t testing.TB) *Cluster {
	t.Helper()
	c := &Cluster{Test: controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.ControllerManager: {"--kube-api-qps=500", "--kube-api-burst=500", "--pvclaimbinder-sync-period=1s"},
	}})}
	cfg, err := c.Config(c.Kubeconfig())
	testkit.Must(t, err)
	cfg.QPS = -1
	c.Client = kubernetes.NewForConfigOrDie(cfg)

	upstream := []rbacv1.PolicyRule{
		rule("", "persistentvolumes", "get", "list", "watch", "create", "delete"),
		rule("storage.k8s.io", "storageclasses", "get", "list", "watch"),
		rule("", "events", "watch", "create", "update", "patch"),
		rule("", "nodes", "get", "update"),
		rule("batch", "jobs", "*"),
	}
	c.UpstreamKubeconfig = c.account(t, "upstream", upstream)
	c.HoldfastKubeconfig = c.account(t, "holdfast", append(upstream, rule("", "persistentvolumes", "patch")))
	return c
}

func rule(group, resource string, verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{resource}, Verbs: verbs}
}

func (c *Cluster) account(t testing.TB, user string, rules []rbacv1.PolicyRule) (kubeconfig string) {
	t.Helper()
	meta := metav1.ObjectMeta{Name: user}
	_, err := c.Client.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: rules}, metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = c.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: user}, Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: user}},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	kubeconfig, err = c.Cluster.Client(user, user)
	testkit.Must(t, err)
	client := c.Clientset(kubeconfig)
	c.Eventually("the role is active", func(ctx context.Context) (bool, error) {
		_, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		return err == nil, err
	})
	return kubeconfig
}
