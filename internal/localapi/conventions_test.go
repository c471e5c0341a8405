package localapi

import (
	"encoding/base64"
	"strconv"
	"strings"
	"testing"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The API behaves as software that was written for clusters assumes.
func TestClusterConventions(t *testing.T) {
	s := start(t, nil)
	createNode(t, s)
	t.Run("controller identity", func(t *testing.T) { testControllerIdentity(t, s) })
	t.Run("controller names grant nothing", func(t *testing.T) { testControllerNamesGrantNothing(t, s) })
	t.Run("bookmarks", func(t *testing.T) { testBookmarks(t, s) })
	t.Run("metrics-server warning", func(t *testing.T) { testMetricsServerWarning(t, s) })
}

func testControllerIdentity(t *testing.T, s *Server) {
	ctx, client := t.Context(), clientFor(t, s.AdminConfig())
	newNamespace(t, client, "identity")
	policy := &admissionregistrationv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "only-replicasets"},
		Spec: admissionregistrationv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionregistrationv1.MatchResources{ResourceRules: []admissionregistrationv1.NamedRuleWithOperations{{
				RuleWithOperations: admissionregistrationv1.RuleWithOperations{
					Operations: []admissionregistrationv1.OperationType{admissionregistrationv1.Create},
					Rule:       admissionregistrationv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
				},
			}}},
			Validations: []admissionregistrationv1.Validation{
				{Expression: `request.userInfo.username == "system:serviceaccount:kube-system:replicaset-controller"`},
				{Expression: `request.userInfo.groups == ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"]`},
			},
		},
	}
	binding := &admissionregistrationv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: policy.ObjectMeta,
		Spec: admissionregistrationv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName:        policy.Name,
			ValidationActions: []admissionregistrationv1.ValidationAction{admissionregistrationv1.Deny},
		},
	}
	if _, err := client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Create(ctx, policy, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := client.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Create(ctx, binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	pods, pod := client.CoreV1().Pods("identity"), testPod("identity", "bare", nil)
	testkit.Until(t, "the policy rejects the administrator's pod", func() bool {
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return apierrors.IsInvalid(err)
	})

	labels := map[string]string{"app": "web"}
	_, err := client.AppsV1().ReplicaSets("identity").Create(ctx, &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: appsv1.ReplicaSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: pod.Spec},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the ReplicaSet's pod is admitted and bound", func() bool {
		list, err := pods.List(ctx, metav1.ListOptions{})
		if err != nil || len(list.Items) == 0 {
			return false
		}
		pod = &list.Items[0]
		return pod.Spec.NodeName != ""
	})
	if got := pod.ManagedFields[0].Manager; got != "kube-controller-manager" {
		t.Errorf("field manager: got %q, want kube-controller-manager", got)
	}
}

func testControllerNamesGrantNothing(t *testing.T, s *Server) {
	accounts := clientFor(t, s.AdminConfig()).CoreV1().ServiceAccounts(metav1.NamespaceSystem)
	account, err := accounts.Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "replicaset-controller"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	token, err := accounts.CreateToken(t.Context(), account.Name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = clientFor(t, tokenConfig(s, token.Status.Token)).CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
	if !apierrors.IsForbidden(err) {
		t.Errorf("a service account with a controller's name lists pods: got %v, want Forbidden", err)
	}
}

func testBookmarks(t *testing.T, s *Server) {
	ctx, core := t.Context(), clientFor(t, s.AdminConfig()).CoreV1()
	quiet := core.PodTemplates(metav1.NamespaceDefault)
	list, err := quiet.List(ctx, metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	other, err := core.ConfigMaps(metav1.NamespaceDefault).Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "other"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	events := func(allow bool) (all []watch.Event) {
		w, err := quiet.Watch(ctx, metav1.ListOptions{ResourceVersion: list.ResourceVersion, AllowWatchBookmarks: allow, TimeoutSeconds: new(int64(2))})
		if err != nil {
			t.Fatal(err)
		}
		for event := range w.ResultChan() {
			all = append(all, event)
		}
		return all
	}
	var got []watch.Event
	testkit.Until(t, "a watch gets a bookmark before it ends", func() bool { // a stalled server may miss one
		got = events(true)
		return len(got) > 0
	})
	version, _ := strconv.Atoi(got[0].Object.(metav1.Object).GetResourceVersion())
	if latest, _ := strconv.Atoi(other.ResourceVersion); got[0].Type != watch.Bookmark || version < latest {
		t.Errorf("got %s at version %d, want a bookmark at %d or later", got[0].Type, version, latest)
	}
	if got := events(false); len(got) > 0 {
		t.Errorf("a watch that allows no bookmarks got %v", got)
	}
}

func testMetricsServerWarning(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig()).RESTClient()
	for name, want := range map[string]int{"v1beta1.metrics.k8s.io": 1, "v1.apps": 0} {
		got := client.Get().AbsPath("/apis/apiregistration.k8s.io/v1/apiservices", name).Do(t.Context()).Warnings()
		if len(got) != want || (want > 0 && !strings.Contains(got[0].Text, "built into Holdfast")) {
			t.Errorf("APIService %s: got warnings %v, want %d", name, got, want)
		}
	}
}

// Tokens are signed with RS256, and stay valid when the issuer changes.
func TestTokenIssuer(t *testing.T) {
	dirs := testConfig(t.TempDir(), testLog)
	var issued []string
	for _, issuer := range []string{"https://first.test/node", "https://second.test", ""} {
		t.Run("issuer "+strconv.Quote(issuer), func(t *testing.T) {
			s := start(t, func(cfg *Config) { cfg.DataDir, cfg.PKIDir, cfg.TokenIssuer = dirs.DataDir, dirs.PKIDir, issuer })
			client := clientFor(t, s.AdminConfig())
			token := requestToken(t, client, metav1.NamespaceDefault, authenticationv1.TokenRequestSpec{})
			if issuer == "" {
				issuer = defaultIssuer
			}
			parts := strings.Split(token, ".")
			header, _ := base64.RawURLEncoding.DecodeString(parts[0])
			claims, _ := base64.RawURLEncoding.DecodeString(parts[1])
			if !strings.Contains(string(header), `"alg":"RS256"`) || !strings.Contains(string(claims), `"iss":"`+issuer+`"`) {
				t.Errorf("got token %s %s", header, claims)
			}
			discovery, err := client.RESTClient().Get().AbsPath("/.well-known/openid-configuration").DoRaw(t.Context())
			if err != nil || !strings.Contains(string(discovery), `"issuer":"`+issuer+`"`) {
				t.Errorf("got discovery document %s, %v", discovery, err)
			}
			issued = append(issued, token)
			for i, token := range issued {
				if _, err := whoAmI(t.Context(), clientFor(t, tokenConfig(s, token))); err != nil {
					t.Errorf("token %d: %v", i, err)
				}
			}
		})
	}
}
