package localapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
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

// wantChoices checks the record of the ports that the owner has not chosen.
func (u namespaceUser) wantChoices(name, want string) {
	u.t.Helper()
	service, err := u.client.CoreV1().Services(u.namespace).Get(u.t.Context(), name, metav1.GetOptions{})
	testkit.Must(u.t, err)
	if got := service.Annotations[portlist.ChoicesAnnotation]; got != want {
		u.t.Errorf("Service %s: got the choices %q, want %q", name, got, want)
	}
}

func TestPortsOfServices(t *testing.T) {
	s := start(t, func(cfg *Config) { cfg.HostIsLoadBalancer = true })
	t.Run("listed ports", func(t *testing.T) { testHostPorts(t, s) })
	t.Run("unnamed node ports", func(t *testing.T) { testUnnamedNodePorts(t, s) })
	t.Run("node ports of load balancers", func(t *testing.T) { testSpareNodePorts(t, s) })
	t.Run("the owner's Services", func(t *testing.T) { testOwnersServices(t, s) })
}

func testHostPorts(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "host-ports")

	for spec, wantErr := range map[string]string{
		"type: LoadBalancer, ports: [{port: 22}]":                              `"holdfast kubectl annotate --overwrite namespace host-ports holdfast.dev/host-ports=22,8080,30080"`,
		"type: LoadBalancer, loadBalancerClass: a.b/c, ports: [{port: 22}]":    "not listed port 22 ",
		"type: LoadBalancer, ports: [{port: 8080, nodePort: 30081}]":           "not listed port 30081 ",
		"type: NodePort, ports: [{port: 80, nodePort: 30081}]":                 "not listed port 30081 ",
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
	user.wantChoices("inside", "")
	user.wantChoices("node", "80/TCP/nodePort")
	user.wantChoices("listed", "8080/TCP")
	user.patch("services/listed/status", `{"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}`, "only the controller")

	t.Log("the user edits a Service that the owner has created by hand")
	const site = "type: LoadBalancer, loadBalancerIP: 192.0.2.1, externalIPs: [192.0.2.2], ports: [{name: a, port: 80, nodePort: 30090}]"
	owner.apply("services", "site", site, "")
	owner.wantPorts("site", "LoadBalancer 80+")
	user.apply("services", "site", site, "")
	user.patch("services/site", `{"metadata": {"labels": {"a": "b"}}, "spec": {"ports": [{"port": 80, "targetPort": 81}]}}`, "")
	user.patch("services/site", `{"spec": {"ports": [{"name": "b", "port": 22}]}}`, "not listed port 22 ")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80, "protocol": "UDP"}]}}`, "not listed port 80,")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80, "nodePort": 29999}]}}`, "not listed port 29999 ")
	user.patch("services/site", `{"spec": {"loadBalancerIP": null}}`, "not listed port 80 ")
	user.patch("services/site", `{"spec": {"externalIPs": ["192.0.2.3"]}}`, "spec.externalIPs")
	user.patch("services/site", `{"spec": {"ports": [{"port": 80}, {"name": "b", "port": 8080}], "$setElementOrder/ports": [{"port": 80}, {"port": 8080}]}}`, "")
	owner.wantPorts("site", "LoadBalancer 80+ 8080")
	owner.wantChoices("site", "8080/TCP")

	t.Log("only the owner changes the record of choices")
	removal := fmt.Sprintf(`{"metadata": {"annotations": {%q: null}}}`, portlist.ChoicesAnnotation)
	user.patch("services/listed", removal, "")
	user.patch("services/listed/status", removal, "")
	owner.patch("services/listed", `{"metadata": {"labels": {"a": "b"}}}`, "")
	owner.wantChoices("listed", "8080/TCP")
	owner.patch("services/listed", removal, "")
	owner.wantChoices("listed", "")

	t.Log("an operator in another namespace needs no list")
	operator := namespaceUser{t, limitedClient(t, s, "host-ports-operator"), "host-ports-operator", "operator"}
	operator.apply("services", "gateway", "type: LoadBalancer, ports: [{port: 443}]", "")
	operator.wantChoices("gateway", "")
}

func testUnnamedNodePorts(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "unnamed")
	const solver = "type: NodePort, ports: [{name: a, port: 8089}]"
	user.apply("services", "solver", solver, "")
	user.apply("services", "solver", solver, "")
	user.wantChoices("solver", "8089/TCP/allocated,8089/TCP/nodePort")

	t.Log("no edit makes the port the owner's")
	allocated := user.wantPorts("solver", "NodePort 8089+").Spec.Ports[0].NodePort
	user.apply("services", "solver", fmt.Sprintf("type: NodePort, ports: [{name: a, port: 80, nodePort: %d}]", allocated), "")
	user.wantChoices("solver", "80/TCP/allocated,80/TCP/nodePort")
	user.patch("services/solver", `{"spec": {"type": "LoadBalancer"}}`, "not listed port 80 ")
	user.patch("services/solver", `{"spec": {"ports": [{"port": 80, "nodePort": 29999}]}}`, "host-ports=8080,29999,30080")

	t.Log("the owner's node ports need no list")
	owner.apply("services", "own", solver, "")
	user.apply("services", "own", solver, "")
	owner.wantChoices("own", "")
}

func testSpareNodePorts(t *testing.T, s *Server) {
	var warnings strings.Builder
	config := s.AdminConfig()
	config.WarningHandlerWithContext, config.WarningHandler = nil, rest.NewWarningWriter(&warnings, rest.WarningWriterOptions{})
	client := clientFor(t, config)
	newNamespace(t, client, "spare")
	owner := namespaceUser{t, client, "spare", "owner"}
	for _, step := range []struct{ spec, want string }{
		{"type: LoadBalancer, ports: [{name: a, port: 80}]", "LoadBalancer 80"},
		{"type: LoadBalancer, allocateLoadBalancerNodePorts: true, ports: [{name: a, port: 80}]", "LoadBalancer 80"},
		{"type: LoadBalancer, ports: [{name: a, port: 80, nodePort: 30070}, {name: b, port: 81}]", "LoadBalancer 80+ 81"},
		{"type: LoadBalancer, ports: [{name: a, port: 80}, {name: b, port: 81}]", "LoadBalancer 80 81"},
		{"type: NodePort, ports: [{name: a, port: 80}, {name: b, port: 81, nodePort: 30071}]", "NodePort 80+ 81+"},
		{"type: LoadBalancer, ports: [{name: a, port: 80}, {name: b, port: 81, nodePort: 30071}]", "LoadBalancer 80 81+"},
		{"ports: [{name: a, port: 80}]", "ClusterIP 80"},
		{"type: LoadBalancer, loadBalancerClass: a.b/c, ports: [{name: a, port: 80}]", "LoadBalancer 80+"},
	} {
		owner.apply("services", "web", step.spec, "")
		owner.wantPorts("web", step.want)
		if got, want := strings.Contains(warnings.String(), "has no effect"), strings.Contains(step.spec, "allocate"); got != want {
			t.Errorf("%s: got the warnings %q", step.spec, &warnings)
		}
		warnings.Reset()
	}

	t.Log("a quota counts a new LoadBalancer as it is written")
	limits := corev1.ResourceList{corev1.ResourceServicesNodePorts: resource.MustParse("2")}
	quotas := client.CoreV1().ResourceQuotas("spare")
	quota, err := quotas.Create(t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "q"}, Spec: corev1.ResourceQuotaSpec{Hard: limits}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	testkit.Until(t, "the quota counts the Service", func() bool {
		quota, err = quotas.Get(t.Context(), quota.Name, metav1.GetOptions{})
		testkit.Must(t, err)
		used := quota.Status.Used[corev1.ResourceServicesNodePorts]
		return used.Value() == 1
	})
	const twoPorts = "type: LoadBalancer, ports: [{name: a, port: 80}, {name: b, port: 81}]"
	owner.apply("services", "two", twoPorts, "exceeded quota: q, requested: services.nodeports=2")
	owner.apply("services", "two", twoPorts+", allocateLoadBalancerNodePorts: false", "")
	owner.apply("services", "two", twoPorts, "")
	owner.apply("services", "one", "type: LoadBalancer, ports: [{name: a, port: 82}]", "")
}

// ownersService gives the owner the Services whose names begin with "owners". Their documents have port 80.
func ownersService(service metav1.Object) ServiceDefinition {
	if !strings.HasPrefix(service.GetName(), "owners") {
		return ServiceDefinition{Known: true}
	}
	if service.GetName() == "owners-later" && service.GetLabels()["defined"] == "" {
		return ServiceDefinition{Known: true}
	}
	return ServiceDefinition{Known: true, Exists: true, Document: &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}}
}

func testOwnersServices(t *testing.T, s *Server) {
	owner, user := limitedNamespace(t, s, "owners-services")
	const rejection = "only the owner may create it or change its spec"
	const site = "type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], selector: {app: a}, ports: [{name: a, port: 80}]"
	owner.apply("services", "owners", site, "")
	for _, patch := range []string{
		`{"spec": {"ports": [{"name": "b", "port": 8080}]}}`,
		`{"spec": {"ports": [{"name": "b", "port": 22}]}}`,
		`{"spec": {"loadBalancerSourceRanges": null}}`,
		`{"spec": {"selector": {"app": "b"}}}`,
		`{"metadata": {"annotations": {"service.beta.kubernetes.io/load-balancer-source-ranges": "0.0.0.0/0"}}}`,
		`{"metadata": {"labels": {"service.kubernetes.io/service-proxy-name": ""}}}`,
	} {
		user.patch("services/owners", patch, rejection)
	}
	user.apply("services", "owners", site, "")
	user.patch("services/owners", `{"metadata": {"labels": {"a": "b"}}}`, "")
	user.delete("services/owners", "")
	user.apply("services", "owners", "ports: [{name: b, port: 22}]", rejection)

	t.Log("the user has created the Service before the owner defines it")
	user.apply("services", "owners-later", "ports: [{name: a, port: 80}, {name: b, port: 22}]", "")
	owner.patch("services/owners-later", `{"metadata": {"labels": {"defined": "yes"}}}`, "")
	for range 2 {
		owner.apply("services", "owners-later", site, "")
		owner.wantChoices("owners-later", "22/TCP")
	}
}

func testLatestBaseline(t *testing.T, s *Server) {
	const namespace = "latest-baseline"
	owner, user := limitedNamespace(t, s, namespace)
	owner.patch("", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce-version": "v1.18"}}}`, "")
	create := func(name string, change func(*corev1.Pod)) error {
		_, err := user.client.CoreV1().Pods(namespace).Create(t.Context(), testPod(namespace, name, change), metav1.CreateOptions{})
		return err
	}
	probesHost := func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Host: "127.0.0.1", Port: intstr.FromInt32(80)}}}
	}

	testkit.Eventually(t, "a plain pod", func() error { return create("plain", func(*corev1.Pod) {}) })
	testkit.Eventually(t, "the old version applies", func() error {
		pod := testPod(namespace, "dry", func(p *corev1.Pod) { p.Spec.HostNetwork = true })
		_, err := user.client.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil || !strings.Contains(err.Error(), "baseline:v1.18") {
			return fmt.Errorf("got %w", err)
		}
		return nil
	})
	if err := create("probe", probesHost); err == nil || !strings.Contains(err.Error(), `"baseline:latest"`) {
		t.Errorf("a probe of the host: got %v, want a rejection", err)
	}
	user.patch("pods/plain/ephemeralcontainers",
		`{"spec": {"ephemeralContainers": [{"name": "e", "image": "i", "securityContext": {"seccompProfile": {"type": "Unconfined"}}}]}}`, `"baseline:latest"`)

	t.Log("a pod from before the label can be updated and deleted")
	owner.patch("", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}}`, "")
	testkit.Eventually(t, "the pod is admitted", func() error { return create("probe", probesHost) })
	owner.patch("", `{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}`, "")
	user.patch("pods/probe", `{"metadata": {"labels": {"a": "b"}}}`, "")
	user.delete("pods/probe", "")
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
	namespaceUser{t, anna, namespace, "anna"}.apply("services", "own", "type: NodePort, ports: [{port: 443}]", "set nodePort to one")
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
