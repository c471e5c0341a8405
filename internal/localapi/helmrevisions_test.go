package localapi

import (
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1ac "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// limitedClient creates a namespace, and returns the client of a user who may do everything in it.
func limitedClient(t *testing.T, s *Server, namespace string) kubernetes.Interface {
	t.Helper()
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, namespace)
	_, err := client.RbacV1().RoleBindings(namespace).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "everything"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: "default"}},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)

	limited := clientFor(t, tokenConfig(s, requestToken(t, client, namespace, authenticationv1.TokenRequestSpec{})))
	testkit.Until(t, "the role binding", func() bool {
		_, err := limited.CoreV1().Secrets(namespace).List(t.Context(), metav1.ListOptions{})
		return err == nil
	})
	return limited
}

func testHelmRevisions(t *testing.T, s *Server) {
	const namespace = "helm-revisions"
	ctx := t.Context()
	client := clientFor(t, s.AdminConfig())
	admin := client.CoreV1().Secrets(namespace)
	limited := limitedClient(t, s, namespace).CoreV1().Secrets(namespace)

	type labels = map[string]string
	create := func(as corev1client.SecretInterface, name string, l labels) (*corev1.Secret, error) {
		return as.Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: l}}, metav1.CreateOptions{})
	}
	patch := func(as corev1client.SecretInterface, name, patch string) (*corev1.Secret, error) {
		return as.Patch(ctx, name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	}
	expect := func(what string, wantUntrusted bool) func(*corev1.Secret, error) {
		return func(secret *corev1.Secret, err error) {
			t.Helper()
			testkit.Must(t, err)
			if got := helmrecord.IsUntrusted(secret); got != wantUntrusted {
				t.Errorf("%s: got untrusted %v, want %v", what, got, wantUntrusted)
			}
		}
	}
	const (
		edit    = `{"stringData": {"release": "edited"}}`
		unlabel = `{"metadata": {"labels": {"` + helmrecord.UntrustedLabel + `": null}}}`
	)

	expect("an imitation", true)(create(limited, "forged", labels{"owner": "helm", "version": "1", helmrecord.ChartLabel: "created"}))
	expect("its writer removes the label", true)(patch(limited, "forged", unlabel))
	expect("an administrator's Helm rewrites it", true)(patch(admin, "forged", `{"metadata": {"labels": {"version": "2"}}}`))
	testkit.Must(t, limited.Delete(ctx, "forged", metav1.DeleteOptions{}))

	expect("only the name of a revision", true)(create(limited, helmrecord.NamePrefix+"a.v1", nil))
	expect("another Secret", false)(create(limited, "plain", nil))
	expect("it becomes a revision", true)(patch(limited, "plain", `{"metadata": {"labels": {"owner": "helm"}}}`))
	expect("an administrator removes the label", false)(patch(admin, "plain", unlabel))
	expect("an administrator's revision is edited", true)(patch(limited, "plain", edit))
	applied := corev1ac.Secret("applied", namespace).WithLabels(labels{"owner": "helm"})
	expect("server-side apply", true)(limited.Apply(ctx, applied, metav1.ApplyOptions{FieldManager: "helm"}))

	expect("a restored copy", true)(create(admin, "restored", labels{"owner": "helm", "version": "1", helmrecord.UntrustedLabel: "1"}))
	expect("an administrator's upgrade", false)(create(admin, "next", labels{"owner": "helm", "version": "2", helmrecord.UntrustedLabel: "1"}))

	expect("a HelmChart's revision", false)(create(admin, "managed", labels{"owner": "helm", "version": "1", helmrecord.ChartLabel: "created"}))
	_, errEdit := patch(limited, "managed", edit)
	_, errHide := patch(limited, "managed", `{"metadata": {"labels": null}}`)
	for what, err := range map[string]error{
		"edit":              errEdit,
		"remove the labels": errHide,
		"delete":            limited.Delete(ctx, "managed", metav1.DeleteOptions{}),
		"delete all":        limited.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: helmrecord.ChartLabel}),
	} {
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s: got %v, want forbidden", what, err)
		}
	}
	expect("an administrator edits it", false)(patch(admin, "managed", edit))

	testkit.Must(t, client.CoreV1().Namespaces().Delete(ctx, namespace, metav1.DeleteOptions{}))
	testkit.Until(t, "the revision is deleted with its namespace", func() bool {
		_, err := admin.Get(ctx, "managed", metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}
