package accounts

import (
	"errors"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	corev1apply "k8s.io/client-go/applyconfigurations/core/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGrantConfines(t *testing.T) {
	inShop := metav1.ObjectMeta{Namespace: "shop", Name: "tool"}
	onHost := corev1.PodTemplateSpec{Spec: corev1.PodSpec{HostNetwork: true}}
	deployment := &appsv1.Deployment{ObjectMeta: inShop, Spec: appsv1.DeploymentSpec{Template: onHost}}
	pod := func(phase corev1.PodPhase) runtime.Object {
		return &corev1.Pod{ObjectMeta: inShop, Spec: onHost.Spec, Status: corev1.PodStatus{Phase: phase}}
	}
	finishedJob := &batchv1.Job{
		ObjectMeta: inShop, Spec: batchv1.JobSpec{Template: onHost},
		Status: batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete}}},
	}
	everywhere := func(role string, subject rbacv1.Subject) runtime.Object {
		return &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: "tool"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role}, Subjects: []rbacv1.Subject{subject},
		}
	}
	ofShop := rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: "shop", Name: "tool"}
	ofOperator := rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: "operator", Name: "tool"}
	groupOfShop := rbacv1.Subject{Kind: rbacv1.GroupKind, Name: "system:serviceaccounts:shop"}
	inWeb := &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Namespace: "web", Name: "tool"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "edit"}, Subjects: []rbacv1.Subject{ofShop},
	}
	roles := map[string][]rbacv1.PolicyRule{
		"watcher":  {{Verbs: []string{"list"}, Resources: []string{"*"}}, {Verbs: []string{"create"}, Resources: []string{"events", "tokenreviews"}}},
		"deployer": {{Verbs: []string{"patch"}, Resources: []string{"deployments"}}},
		"monitor":  {{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{"nodes/metrics", "nodes/stats"}}},
		"proxy":    {{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{"nodes/proxy"}}},
		"getter":   {{Verbs: []string{"get"}, APIGroups: []string{"*"}, Resources: []string{"*"}}},
		rootRole:   {{Verbs: []string{"*"}, Resources: []string{"*"}}},
	}
	editor := Account{Role: "edit", Namespace: "shop"}

	for name, tc := range map[string]struct {
		account             Account
		label, defaultLevel string
		objects             []runtime.Object
		wantLabel, wantErr  string
	}{
		"an empty namespace":           {account: editor, wantLabel: "baseline"},
		"a custom role":                {account: Account{Role: "deployer", Namespace: "shop"}, wantLabel: "baseline"},
		"a stricter label":             {account: editor, label: "restricted", wantLabel: "restricted"},
		"a stricter default":           {account: editor, defaultLevel: "restricted", wantLabel: "restricted"},
		"finished workloads":           {account: editor, objects: []runtime.Object{pod(corev1.PodSucceeded), finishedJob}, wantLabel: "baseline"},
		"a template that cannot run":   {account: editor, label: "baseline", objects: []runtime.Object{deployment}, wantLabel: "baseline"},
		"a watcher in the namespace":   {account: editor, objects: []runtime.Object{everywhere("watcher", ofShop)}, wantLabel: "baseline"},
		"another namespace's operator": {account: editor, objects: []runtime.Object{everywhere(rootRole, ofOperator)}, wantLabel: "baseline"},
		"a reader":                     {account: Account{Role: "view", Namespace: "shop"}, objects: []runtime.Object{deployment}},
		"a reader of all namespaces":   {account: Account{Role: "watcher"}},
		"a reader of metrics":          {account: Account{Role: "monitor"}},
		"nodes/proxy without effect":   {account: Account{Role: "getter", Namespace: "shop"}},
		"an administrator":             {account: Account{Role: rootRole}},
		"root is allowed":              {account: Account{Role: "edit", Namespace: "shop", AllowRoot: true}, objects: []runtime.Object{deployment}},

		"a template on the host":       {account: editor, objects: []runtime.Object{deployment}, wantErr: "Deployment shop/tool violates"},
		"a pod from before the label":  {account: editor, label: "baseline", objects: []runtime.Object{pod(corev1.PodRunning)}, wantLabel: "baseline", wantErr: "Pod shop/tool violates"},
		"a privileged namespace":       {account: editor, label: "privileged", wantLabel: "privileged", wantErr: "enforce=privileged"},
		"an operator in the namespace": {account: editor, objects: []runtime.Object{everywhere("deployer", ofShop)}, wantErr: "the role deployer in all namespaces"},
		"a role of its group":          {account: editor, objects: []runtime.Object{everywhere(rootRole, groupOfShop)}, wantErr: "the role cluster-admin in all"},
		"a role in another namespace":  {account: editor, objects: []runtime.Object{inWeb}, wantErr: "the role edit in namespace web"},
		"nodes/proxy":                  {account: Account{Role: "proxy"}, wantErr: "the role proxy may get nodes/proxy"},
		"nodes/proxy by a wildcard":    {account: Account{Role: "getter"}, wantErr: "the role getter may get nodes/proxy"},
		"nodes/proxy in the namespace": {account: editor, objects: []runtime.Object{everywhere("proxy", ofShop)}, wantErr: "the role proxy, which may get nodes/proxy"},
		"the node's namespace":         {account: Account{Role: "edit", Namespace: "kube-system"}, wantErr: "belongs to the node"},
	} {
		t.Run(name, func(t *testing.T) {
			m, client := newManager(t)
			m.defaultLevel = tc.defaultLevel
			shop := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}
			if tc.label != "" {
				shop.Labels = map[string]string{api.EnforceLevelLabel: tc.label}
			}
			objects := append([]runtime.Object{shop, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system"}}}, tc.objects...)
			for name, rules := range roles {
				objects = append(objects, &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name}, Rules: rules})
			}
			for _, obj := range objects {
				testkit.Must(t, client.Tracker().Add(obj))
			}

			tc.account.Name = "ci"
			_, err := m.Grant(t.Context(), tc.account, time.Hour)
			if (err == nil) != (tc.wantErr == "") || err != nil && !strings.Contains(err.Error(), tc.wantErr) {
				t.Errorf("got %v, want %q", err, tc.wantErr)
			}
			shop, err = m.namespace(t.Context(), "shop")
			testkit.Must(t, err)
			if got := shop.Labels[api.EnforceLevelLabel]; got != tc.wantLabel {
				t.Errorf("got the level %q, want %q", got, tc.wantLabel)
			}
		})
	}
}

func TestRejectedLabelIsAProblem(t *testing.T) {
	m, client := newManager(t)
	ctx := t.Context()
	_, err := m.Grant(ctx, Account{Name: "ci", Role: "edit", Namespace: "web"}, time.Hour)
	testkit.Must(t, err)
	_, err = client.CoreV1().Namespaces().Update(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "web"}}, metav1.UpdateOptions{})
	testkit.Must(t, err)
	client.PrependReactor("update", "namespaces", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("denied")
	})

	account, err := client.CoreV1().ServiceAccounts(Namespace).Get(ctx, "ci", metav1.GetOptions{})
	testkit.Must(t, err)
	problems, err := m.confineAll(ctx, []*corev1.ServiceAccount{account})
	if err != nil || len(problems) != 1 || !strings.Contains(problems[0].Message, "cannot label namespace web: denied") {
		t.Errorf("got %v, %v; want a problem with the cause", problems, err)
	}
}

func TestAllowPortsAddsToTheList(t *testing.T) {
	m, client := newManager(t)
	ctx := t.Context()
	testkit.Must(t, m.AllowPorts(ctx, "web", portlist.List{portlist.Port(443)}))
	testkit.Must(t, m.AllowPorts(ctx, "web", portlist.List{portlist.Port(80)}))
	web, err := m.namespace(ctx, "web")
	testkit.Must(t, err)
	if got := web.Annotations[portlist.Annotation]; got != "80,443" {
		t.Errorf("got %q, want 80,443", got)
	}

	// The node would revert a change to a list that one of its files has.
	manifest := corev1apply.Namespace("web").WithAnnotations(map[string]string{portlist.Annotation: "80"})
	_, err = client.CoreV1().Namespaces().Apply(ctx, manifest, metav1.ApplyOptions{FieldManager: "file", Force: true})
	testkit.Must(t, err)
	testkit.Must(t, m.AllowPorts(ctx, "web", portlist.List{portlist.Port(80)}))
	if err := m.AllowPorts(ctx, "web", portlist.List{portlist.Port(22)}); err == nil || !strings.Contains(err.Error(), `"22,80" there`) {
		t.Errorf("got %v, want the value for the manifest", err)
	}
}
