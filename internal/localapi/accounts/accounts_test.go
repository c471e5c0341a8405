package accounts

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

// newManager returns a Manager for an API that has the roles view and edit.
func newManager(t *testing.T) (*Manager, *fake.Clientset) {
	t.Helper()
	api := fake.NewClientset(
		&rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "view"}}, &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "edit"}},
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "web"}},
	)
	api.PrependReactor("create", "serviceaccounts", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if action.GetSubresource() != "token" {
			return false, nil, nil
		}
		r := action.(clienttesting.CreateAction).GetObject().(*authenticationv1.TokenRequest).DeepCopy()
		r.Status.Token = "secret"
		r.Status.ExpirationTimestamp = metav1.NewTime(now.Add(time.Duration(*r.Spec.ExpirationSeconds) * time.Second))
		return true, r, nil
	})
	return New(api, "", nil), api
}

func TestAccountLifecycle(t *testing.T) {
	k, api := newManager(t)
	ctx := t.Context()
	for _, step := range []struct {
		a    Account
		life time.Duration
	}{
		{Account{Name: "ci", Role: "edit", Namespace: "web"}, 48 * time.Hour},
		{Account{Name: "anna", Role: "view"}, time.Hour},
		{Account{Name: "ci", Role: "edit", Namespace: "web"}, time.Hour}, // for another host
	} {
		token, err := k.Grant(ctx, step.a, step.life)
		if err != nil {
			t.Fatal(err)
		}
		if want := (Token{"secret", now.Add(step.life)}); token.Token != want {
			t.Errorf("got %v, want %v", token, want)
		}
	}
	list := func(want ...Account) {
		t.Helper()
		got, err := k.List(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(got, want, cmpopts.EquateEmpty()); diff != "" {
			t.Error(diff)
		}
	}
	anna := Account{Name: "anna", Role: "view", Expires: now.Add(time.Hour)}
	list(anna, Account{Name: "ci", Role: "edit", Namespace: "web", Expires: now.Add(48 * time.Hour)})

	binding, err := api.RbacV1().RoleBindings("web").Get(ctx, bindingPrefix+"ci", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(binding.Subjects, []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: Namespace, Name: "ci"}}); diff != "" {
		t.Error(diff)
	}

	if err := k.Revoke(ctx, "ci"); err != nil {
		t.Fatal(err)
	}
	list(anna)
	if err := k.Revoke(ctx, "ci"); !errors.Is(err, ErrNone) {
		t.Errorf("revoked twice: %v", err)
	}
	if err := k.Revoke(ctx, "anna"); err != nil {
		t.Fatal(err)
	}
	list()
	for _, verb := range api.Actions() {
		if verb.GetVerb() == "delete" && verb.GetResource().Resource == "namespaces" {
			t.Error("a namespace was deleted")
		}
	}
	left, err := api.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{})
	if err != nil || len(left.Items) > 0 {
		t.Errorf("left: %v, %v", left.Items, err)
	}
}

// A rejected grant gives its reason and creates nothing.
func TestGrantRejects(t *testing.T) {
	for name, test := range map[string]struct {
		a    Account
		life time.Duration
		want string
	}{
		"no role of this name": {Account{Name: "x", Role: "vew"}, time.Hour, `role "vew": no such cluster role`},
		"another role":         {Account{Name: "ci", Role: "edit"}, time.Hour, `account "ci" has role view in all namespaces: revoke it first`},
		"another place":        {Account{Name: "ci", Role: "view", Namespace: "web"}, time.Hour, "revoke it first"},
		"all namespaces":       {Account{Name: "x", Role: "edit"}, time.Hour, "would be root on this host: the role edit writes in all namespaces"},
		"a moment":             {Account{Name: "x", Role: "view"}, time.Minute, "at least 10m0s"},
		"a wrong name":         {Account{Name: "Anna B", Role: "view"}, time.Hour, `account "Anna B"`},
	} {
		t.Run(name, func(t *testing.T) {
			k, api := newManager(t)
			if _, err := k.Grant(t.Context(), Account{Name: "ci", Role: "view"}, time.Hour); err != nil {
				t.Fatal(err)
			}
			api.ClearActions()
			_, err := k.Grant(t.Context(), test.a, test.life)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
			for _, action := range api.Actions() {
				if action.GetVerb() == "create" {
					t.Errorf("%s was made", action.GetResource().Resource)
				}
			}
		})
	}
}

func TestGrantCreatesTheNamespace(t *testing.T) {
	k, api := newManager(t)
	for _, isFirst := range []bool{true, false} {
		g, err := k.Grant(t.Context(), Account{Name: "ci", Role: "edit", Namespace: "new"}, time.Hour)
		if err != nil || g.IsNewAccount != isFirst || g.IsNewNamespace != isFirst {
			t.Fatalf("got %+v, %v; want both to be new: %t", g, err, isFirst)
		}
	}
	ns, err := api.CoreV1().Namespaces().Get(t.Context(), "new", metav1.GetOptions{})
	if err != nil || ns.Labels["pod-security.kubernetes.io/enforce"] != "baseline" {
		t.Errorf("got %v, %v; want a namespace that enforces baseline", ns, err)
	}
}

func TestShortToken(t *testing.T) {
	k, _ := newManager(t)
	if _, err := k.Token(t.Context(), "web", "default", time.Minute); err == nil || !strings.Contains(err.Error(), "at least 10m0s") {
		t.Errorf("got %v", err)
	}
}

func TestLeftoverBindingIsNotInherited(t *testing.T) {
	k, api := newManager(t)
	ctx := t.Context()
	if _, err := k.Grant(ctx, Account{Name: "ci", Role: "edit", Namespace: "web"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	if err := api.CoreV1().ServiceAccounts(Namespace).Delete(ctx, "ci", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}

	viewer := Account{Name: "ci", Role: "view"}
	if _, err := k.Grant(ctx, viewer, time.Hour); err == nil || !strings.Contains(err.Error(), "revoke it first") {
		t.Fatalf("got %v, want the account rejected", err)
	}
	if err := k.Revoke(ctx, "ci"); err != nil {
		t.Fatal(err)
	}
	if _, err := k.Grant(ctx, viewer, time.Hour); err != nil {
		t.Errorf("after following the remedy: %v", err)
	}
}
