package localapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A namespaceUser sends requests in one namespace, and compares their results.
type namespaceUser struct {
	t         *testing.T
	client    kubernetes.Interface
	namespace string
	// manager is the field manager of its writes.
	manager string
}

// limitedNamespace returns the owner, and a service account with every permission in a namespace that lists some ports.
func limitedNamespace(t *testing.T, s *Server, name string) (owner, user namespaceUser) {
	t.Helper()
	user = namespaceUser{t, limitedClient(t, s, name), name, "user"}
	owner = namespaceUser{t, clientFor(t, s.AdminConfig()), name, "owner"}
	owner.patch("", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}, "annotations": {"holdfast.dev/host-ports": "8080,30080"}}}`, "")
	return owner, user
}

// send requests a path below the namespace. wantErr is a part of the error, or "" for success.
func (u namespaceUser) send(request *rest.Request, path, body, wantErr string) {
	u.t.Helper()
	root := "/api/v1"
	if strings.HasPrefix(path, "statefulsets") {
		root = "/apis/apps/v1"
	}
	err := request.AbsPath(root, "namespaces", u.namespace, path).Param("fieldManager", u.manager).Body([]byte(body)).Do(u.t.Context()).Error()
	if (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
		u.t.Errorf("%s, %s %s: got %v, want %q", u.manager, path, body, err, wantErr)
	}
}

func (u namespaceUser) apply(resource, name, fields, wantErr string) {
	u.t.Helper()
	kind := map[string]string{"services": "v1, kind: Service", "persistentvolumeclaims": "v1, kind: PersistentVolumeClaim", "statefulsets": "apps/v1, kind: StatefulSet"}
	request := u.client.Discovery().RESTClient().Patch(types.ApplyPatchType).Param("force", "true")
	u.send(request, resource+"/"+name, fmt.Sprintf("--- {apiVersion: %s, metadata: {name: %s}, spec: {%s}}", kind[resource], name, fields), wantErr)
}

func (u namespaceUser) patch(path, body, wantErr string) {
	u.t.Helper()
	u.send(u.client.Discovery().RESTClient().Patch(types.StrategicMergePatchType), path, body, wantErr)
}

func (u namespaceUser) delete(path, wantErr string) {
	u.t.Helper()
	u.send(u.client.Discovery().RESTClient().Delete(), path, "", wantErr)
}

// wantPorts checks the ports of a Service. A port with a node port has the suffix "+".
func (u namespaceUser) wantPorts(name, want string) *corev1.Service {
	u.t.Helper()
	service, err := u.client.CoreV1().Services(u.namespace).Get(u.t.Context(), name, metav1.GetOptions{})
	testkit.Must(u.t, err)
	got := string(service.Spec.Type)
	for _, port := range service.Spec.Ports {
		got += fmt.Sprint(" ", port.Port)
		if port.NodePort != 0 {
			got += "+"
		}
	}
	if got != want {
		u.t.Errorf("Service %s: got %q, want %q", name, got, want)
	}
	return service
}

func testHostPorts(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "host-ports")

	for spec, wantErr := range map[string]string{
		"type: LoadBalancer, ports: [{port: 22}]":                              `"holdfast kubectl annotate --overwrite namespace host-ports holdfast.dev/host-ports=22,8080,30080"`,
		"type: LoadBalancer, loadBalancerClass: a.b/c, ports: [{port: 22}]":    "not listed port 22 ",
		"type: LoadBalancer, ports: [{port: 8080, nodePort: 30081}]":           "not listed port 30081 ",
		"type: NodePort, ports: [{port: 80, nodePort: 30081}]":                 "not listed port 30081 ",
		"type: NodePort, ports: [{port: 8080}]":                                "8080,30000-32767",
		"type: LoadBalancer, loadBalancerIP: 192.0.2.1, ports: [{port: 8080}]": "may request an address",
		"externalIPs: [192.0.2.1], ports: [{port: 8080}]":                      "spec.externalIPs",
	} {
		user.apply("services", "rejected", spec, wantErr)
	}
	user.apply("services", "inside", "ports: [{port: 22}]", "")
	user.patch("services/inside", `{"spec": {"type": "LoadBalancer"}}`, "not listed port 22 ")
	user.apply("services", "node", "type: NodePort, ports: [{port: 80, nodePort: 30080}]", "")
	for _, further := range []string{"", "", ", allocateLoadBalancerNodePorts: true"} {
		user.apply("services", "listed", "type: LoadBalancer, ports: [{port: 8080}]"+further, "")
		user.wantPorts("listed", "LoadBalancer 8080")
	}
	user.patch("services/listed/status", `{"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}`, "only the controller")

	t.Log("the user edits the owner's Service")
	const site = "type: LoadBalancer, loadBalancerIP: 192.0.2.1, externalIPs: [192.0.2.2], ports: [{name: a, port: 80}]"
	owner.apply("services", "site", site, "")
	before := owner.wantPorts("site", "LoadBalancer 80+")
	user.apply("services", "site", site, "")
	user.patch("services/site", `{"metadata": {"labels": {"a": "b"}}, "spec": {"ports": [{"port": 80, "nodePort": null, "targetPort": 81}]}}`, "")
	user.patch("services/site", `{"spec": {"ports": [{"name": "b", "port": 22}]}}`, "not listed port 22 ")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80, "protocol": "UDP"}]}}`, "not listed port 80,")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80, "nodePort": 29999}]}}`, "not listed port 29999 ")
	user.patch("services/site", `{"spec": {"loadBalancerIP": null}}`, "not listed port 80 ")
	user.patch("services/site", `{"spec": {"externalIPs": ["192.0.2.3"]}}`, "spec.externalIPs")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80}, {"name": "b", "port": 8080}], "$setElementOrder/ports": [{"port": 80}, {"port": 8080}]}}`, "")
	if after := owner.wantPorts("site", "LoadBalancer 80+ 8080"); after.Spec.Ports[0].NodePort != before.Spec.Ports[0].NodePort {
		t.Errorf("the node port has changed from %d to %d", before.Spec.Ports[0].NodePort, after.Spec.Ports[0].NodePort)
	}

	t.Log("only the owner changes the record of unchecked ports")
	record := func(value string) string {
		return fmt.Sprintf(`{"metadata": {"annotations": {%q: %s}}}`, portlist.UncheckedAnnotation, value)
	}
	owner.patch("services/listed", record(`"all"`), "")
	for _, step := range []struct {
		as   namespaceUser
		want string
	}{{user, "all"}, {owner, ""}} {
		step.as.patch("services/listed", record("null"), "")
		if got := owner.wantPorts("listed", "LoadBalancer 8080").Annotations[portlist.UncheckedAnnotation]; got != step.want {
			t.Errorf("after its removal by the %s: got %q, want %q", step.as.manager, got, step.want)
		}
	}

	t.Log("an operator in another namespace needs no list")
	operator := namespaceUser{t, limitedClient(t, s, "host-ports-operator"), "host-ports-operator", "operator"}
	operator.apply("services", "gateway", "type: LoadBalancer, ports: [{port: 443}]", "")
	operator.wantPorts("gateway", "LoadBalancer 443+")
}

// TestDefaultLevelLimitsNoOperator has the level of the hardened profile, which applies to every namespace.
func TestDefaultLevelLimitsNoOperator(t *testing.T) {
	s := start(t, func(cfg *Config) { cfg.Security.PodSecurity = "restricted" })
	const namespace, spec = "gateway", "type: LoadBalancer, ports: [{port: 443}]"
	namespaceUser{t, limitedClient(t, s, namespace), namespace, "operator"}.apply("services", "gateway", spec, "")

	_, err := clientFor(t, s.AdminConfig()).RbacV1().RoleBindings(namespace).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "anna"},
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "anna"}},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	config := s.AdminConfig()
	config.Impersonate.UserName = "anna"
	anna := clientFor(t, config)
	testkit.Until(t, "the role binding", func() bool {
		_, err := anna.CoreV1().Services(namespace).List(t.Context(), metav1.ListOptions{})
		return err == nil
	})
	namespaceUser{t, anna, namespace, "anna"}.apply("services", "own", spec, "not listed port 443 ")
}

func testApplyPublishesNoForeignPort(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "foreign-ports")
	const site = "type: LoadBalancer, ports: [{name: a, port: 80}]"
	owner.apply("services", "site", site, "")
	user.patch("services/site", `{"spec": {"type": "ClusterIP", "ports": [{"name": "b", "port": 22}]}}`, "")
	owner.apply("services", "site", site, "")
	owner.wantPorts("site", "LoadBalancer 80+")

	// The owner's own additions stay.
	owner.patch("services/site", `{"spec": {"ports": [{"name": "b", "port": 81}]}}`, "")
	owner.apply("services", "site", site, "")
	owner.wantPorts("site", "LoadBalancer 81+ 80+")
}

func testLimitedNamespace(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "limited-namespace")
	for _, path := range []string{"", "status"} {
		user.patch(path, `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": null}}}`, "only the node's owner")
		user.patch(path, `{"metadata": {"annotations": {"holdfast.dev/host-ports": "22"}}}`, "only the node's owner")
	}
	user.patch("", `{"metadata": {"labels": {"team": "web"}}}`, "")
	user.delete("", "only the node's owner")
	owner.patch("", `{"metadata": {"annotations": {"holdfast.dev/host-ports": "http"}}}`, `"http" is neither a port`)
	owner.delete("", "")
}

// isOwnersClaim gives the owner the claims that have "owners" in their names.
func isOwnersClaim(claim metav1.Object) (defines, known bool) {
	return strings.Contains(claim.GetName(), "owners"), true
}

func testOwnersClaims(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "owners-claims")
	const claims, claim = "persistentvolumeclaims", "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}"
	const rejection = "only the owner may delete it"
	const owned = `{"metadata": {"ownerReferences": [{"apiVersion": "example.com/v1", "kind": "Unknown", "name": "a", "uid": "a"}]}}`
	for _, name := range []string{"owners", "data-owners-0", "users", "data-users-0"} {
		owner.apply(claims, name, claim, "")
	}

	user.delete(claims+"/owners", rejection)
	user.patch(claims+"/owners", owned, rejection)
	user.patch(claims+"/owners", `{"metadata": {"labels": {"a": "b"}}}`, "")
	user.patch(claims+"/users", owned, "")
	user.delete(claims+"/users", "")

	set := func(policy string) string {
		return `replicas: 0, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}},
			volumeClaimTemplates: [{metadata: {name: data}, spec: {` + claim + `}}], persistentVolumeClaimRetentionPolicy: {` + policy + `}`
	}
	user.apply("statefulsets", "users", set("whenDeleted: Delete"), "")
	user.delete("statefulsets/users", "")
	user.apply("statefulsets", "owners", set(""), "")
	user.apply("statefulsets", "owners", set("whenDeleted: Delete"), rejection)
	user.apply("statefulsets", "owners", set("whenScaled: Delete"), rejection)
	owner.apply("statefulsets", "owners", set("whenDeleted: Delete"), "")
	user.patch("statefulsets/owners", `{"metadata": {"labels": {"a": "b"}}}`, "")
	user.delete("statefulsets/owners", rejection)

	user.delete(claims, rejection)
	owner.delete(claims+"/owners", "")
}

// testConfinedAccounts changes the namespace of an existing account.
func testConfinedAccounts(t *testing.T, s *Server) {
	const namespace, unlabel = "confined", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": null}}}`
	ctx := t.Context()
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, namespace)
	owner := namespaceUser{t, client, namespace, "owner"}
	isLimited := func() bool {
		ns, err := client.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{})
		return err == nil && podsecurity.IsLimited(ns)
	}
	manager, account := accounts.New(client, "", nil), accounts.Account{Name: "confined", Role: "edit", Namespace: namespace}
	_, err := manager.Grant(ctx, account, time.Hour)
	testkit.Must(t, err)

	owner.patch("", unlabel, "")
	testkit.Until(t, "the label returns", isLimited)

	owner.patch("", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}}`, "")
	testkit.Eventually(t, "a pod on the host's network", func() error {
		_, err := client.CoreV1().Pods(namespace).Create(ctx, testPod(namespace, "tool", func(p *corev1.Pod) { p.Spec.HostNetwork = true }), metav1.CreateOptions{})
		return err
	})
	owner.patch("", unlabel, "")
	testkit.Until(t, "the problem names the pod", func() bool {
		problems := s.AccountProblems()
		return len(problems) == 1 && strings.Contains(problems[0].Message, "Pod confined/tool violates")
	})

	account.AllowRoot = true
	_, err = manager.Grant(ctx, account, time.Hour)
	testkit.Must(t, err)
	testkit.Until(t, "the problem ends", func() bool { return len(s.AccountProblems()) == 0 })
	if isLimited() {
		t.Error("the namespace has a label that its pod violates")
	}
}
