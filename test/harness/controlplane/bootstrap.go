package controlplane

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	bootstrappersGroup = "system:bootstrappers"
	kubeletClientUser  = "kube-apiserver-kubelet-client"
)

// bindings allow a new node to join and the API server to call kubelets, as in a kubeadm cluster.
// Upstream defines the roles but does not bind them.
var bindings = []struct{ name, role, kind, subject string }{
	{"controlplane:bootstrap", "system:node-bootstrapper", rbacv1.GroupKind, bootstrappersGroup},
	{"controlplane:approve-new", "system:certificates.k8s.io:certificatesigningrequests:nodeclient", rbacv1.GroupKind, bootstrappersGroup},
	{"controlplane:approve-renewal", "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient", rbacv1.GroupKind, user.NodesGroup},
	{"controlplane:ask-kubelets", "system:kubelet-api-admin", rbacv1.UserKind, kubeletClientUser},
}

// bootstrap creates any missing objects that a node needs to join, and waits for the defaults that
// the controllers create in every cluster.
func (c *Cluster) bootstrap(ctx context.Context) error {
	cfg, err := c.Config(c.Kubeconfig())
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("create a client: %w", err)
	}
	for _, b := range bindings {
		_, err := client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: b.name},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: b.role},
			Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: b.kind, Name: b.subject}},
		}, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("bind %s: %w", b.role, err)
		}
	}
	id, secret, _ := strings.Cut(c.token, ".")
	_, err = client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "bootstrap-token-" + id},
		Type:       corev1.SecretTypeBootstrapToken,
		StringData: map[string]string{
			"token-id":                       id,
			"token-secret":                   secret,
			"usage-bootstrap-authentication": "true",
		},
	}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("store the bootstrap token: %w", err)
	}
	return c.waitDefaults(ctx, client)
}

// waitDefaults waits until pods can be created in the default namespace: they need its service
// account, and their token volumes need the root CA ConfigMap.
func (c *Cluster) waitDefaults(ctx context.Context, client kubernetes.Interface) error {
	for {
		_, accountErr := client.CoreV1().ServiceAccounts(metav1.NamespaceDefault).Get(ctx, "default", metav1.GetOptions{})
		_, caErr := client.CoreV1().ConfigMaps(metav1.NamespaceDefault).Get(ctx, "kube-root-ca.crt", metav1.GetOptions{})
		err := errors.Join(accountErr, caErr)
		if err == nil {
			return nil
		}
		if p := c.process(ControllerManager); p != nil {
			select {
			case <-p.done:
				return fmt.Errorf("%s exited during startup; end of its log:\n%s", ControllerManager, c.Tail(ControllerManager))
			default:
			}
		}
		if !retry.Sleep(ctx, healthInterval) {
			return fmt.Errorf("wait for the default objects: %w; last: %w", ctx.Err(), err)
		}
	}
}
