package localapi

import (
	"strings"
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

// isManagedRelease gives a HelmChart to each release with the name "shop".
func isManagedRelease(release types.NamespacedName) bool { return release.Name == "shop" }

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

	expect("an imitation", true)(create(limited, "forged", labels{"owner": "helm", "version": "1"}))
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

	// revision returns the first revision of a release, as Helm sends it.
	revision := func(release, manifest, phase string) *corev1.Secret {
		data, err := helmrecord.Encode(map[string]any{"manifest": manifest, "hooks": []any{
			map[string]any{"manifest": "kind: Pod", "events": []string{"test"}, "last_run": map[string]string{"phase": phase}},
		}})
		testkit.Must(t, err)
		return &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: helmrecord.NamePrefix + release + ".v1", Labels: labels{"owner": "helm", "name": release, "version": "1"}},
			Data:       map[string][]byte{"release": data},
		}
	}
	for _, release := range []string{"shop", "administrators"} {
		stored := revision(release, "kind: Service", "")
		stored.Annotations = labels{"note": "kept"}
		expect("an administrator's revision", false)(admin.Create(ctx, stored, metav1.CreateOptions{}))

		tested := revision(release, "kind: Service", "Succeeded")
		tested.Labels["modifiedAt"] = "1"
		got, err := limited.Update(ctx, tested, metav1.UpdateOptions{})
		expect("the result of a test", false)(got, err)
		var content struct{ Hooks []map[string]any }
		testkit.Must(t, helmrecord.Decode(got.Data["release"], &content))
		if run, _ := content.Hooks[0]["last_run"].(map[string]any); run["phase"] != "Succeeded" || got.Annotations["note"] != "kept" {
			t.Errorf("after a test of %s: got the hooks %v and the annotations %v", release, content.Hooks, got.Annotations)
		}
	}

	const managed = helmrecord.NamePrefix + "shop.v1"
	ofShop := labels{"owner": "helm", "name": "shop", "version": "2"}
	errorOf := func(_ *corev1.Secret, err error) error { return err }
	for what, err := range map[string]error{
		"add a revision":         errorOf(create(limited, helmrecord.NamePrefix+"shop.v2", ofShop)),
		"add one by its name":    errorOf(create(limited, helmrecord.NamePrefix+"shop.v3", nil)),
		"add one by its labels":  errorOf(create(limited, "labelled", ofShop)),
		"add one by an apply":    errorOf(limited.Apply(ctx, corev1ac.Secret("new", namespace).WithLabels(ofShop), metav1.ApplyOptions{FieldManager: "helm"})),
		"move one to it":         errorOf(patch(limited, "applied", `{"metadata": {"labels": {"name": "shop"}}}`)),
		"edit":                   errorOf(patch(limited, managed, edit)),
		"replace the manifest":   errorOf(limited.Update(ctx, revision("shop", "kind: Secret", "Failed"), metav1.UpdateOptions{})),
		"change the status":      errorOf(patch(limited, managed, `{"metadata": {"labels": {"status": "uninstalling"}}}`)),
		"remove the labels":      errorOf(patch(limited, managed, `{"metadata": {"labels": null}}`)),
		"annotate":               errorOf(patch(limited, managed, `{"metadata": {"annotations": {"note": "edited"}}}`)),
		"add a finalizer":        errorOf(patch(limited, managed, `{"metadata": {"finalizers": ["example.com/stay"]}}`)),
		"make it immutable":      errorOf(patch(limited, managed, `{"immutable": true}`)),
		"delete":                 limited.Delete(ctx, managed, metav1.DeleteOptions{}),
		"delete as a collection": limited.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "name=shop"}),
	} {
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "edit the HelmChart") {
			t.Errorf("%s: got %v, want a rejection with its remedy", what, err)
		}
	}
	expect("an administrator edits it", false)(patch(admin, managed, edit))

	// A user's revision can be older than the HelmChart.
	expect("an earlier revision", true)(create(admin, "earlier", labels{"owner": "helm", "name": "shop", "version": "7", helmrecord.UntrustedLabel: "7"}))
	testkit.Must(t, limited.Delete(ctx, "earlier", metav1.DeleteOptions{}))

	testkit.Must(t, client.CoreV1().Namespaces().Delete(ctx, namespace, metav1.DeleteOptions{}))
	testkit.Until(t, "the revision is deleted with its namespace", func() bool {
		_, err := admin.Get(ctx, managed, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}
