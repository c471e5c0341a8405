//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// TestNodeSaysWhy has one node explain what it does differently from a cluster with k3s or Flux, and stay silent
// about the rest.
func TestNodeSaysWhy(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	hook := serveWebhook(t, w)
	n := w.startNode(t, `notifications: {urls: ["generic+http://127.0.0.1:8099/hook?template=json"]}`)
	n.write("proxy.yaml", publishedApp("proxy", "proxy", 80))
	n.write("blog.yaml", server("blog", "", ""))
	n.holdfast("wait", "blog")

	// A notification takes a minute, so its causes come first. No registry listens on that port.
	const mistyped, absent = "127.0.0.1:8098/blog:lastest", "127.0.0.1:8098/wiki:1.277"
	n.write("blog.yaml", strings.Replace(server("blog", "", ""), demoImage, mistyped, 1))
	n.kubectl("create", "deployment", "wiki", "--image", absent)

	n.subtest("a change with kubectl", func(t *testing.T) { testRevertWarnings(t, n) })
	n.subtest("a further address", func(t *testing.T) { testFurtherAddress(t, w, n) })
	n.subtest("routes", func(*testing.T) { testRoutes(n) })
	n.subtest("what k3s or Flux would act on", func(t *testing.T) { testIneffectiveManifests(t, n) })
	n.subtest("a mistyped tag", func(*testing.T) {
		n.eventually("the notifications name the images", func() error {
			n.report() // evaluates the problems
			return hook.hasReceived("ManifestNotApplied: cannot pull image "+mistyped, "ImagePullFailed: cannot pull image "+absent)()
		})
	})
}

func testRevertWarnings(t *testing.T, n *node) {
	n.write("shop.yaml", demoWorkload("Deployment", "web", "replicas: 1", demoImage, "serve", "", "")+configMap("site", `name: shop, leader: ""`))
	n.write("scaled.yaml", demoWorkload("Deployment", "scaled", "replicas: 1", demoImage, "serve", "", "")+`---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: scaled},
 spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: scaled}}}`)
	n.kubectlIn(configMap("loose", "a: b"), "apply", "-f", "-")
	n.holdfast("wait", "shop")
	n.awaitState("scaled", "Good", "") // Its autoscaler has no metrics, so it leaves the replicas alone.
	silent := func(command string) {
		t.Helper()
		if out := n.kubectl(strings.Fields(command)...); strings.Contains(out, "Warning") {
			t.Errorf("kubectl %s: got %q, want no warning", command, out)
		}
	}

	for _, command := range []string{
		"scale deployment web --replicas=1",
		"label deployment web team=a",
		`patch configmap site -p {"data":{"leader":"a"}}`,
		`patch configmap loose -p {"data":{"a":"c"}}`,
		"delete configmap loose",
		"scale deployment scaled --replicas=2",
		"rollout restart deployment scaled",
	} {
		silent(command)
	}

	const reverts, pause = "Warning: shop.yaml defines Deployment default/web, so the node reverts this change", `run "holdfast pause shop" first`
	n.wantOutput(n.kubectl("scale", "deployment", "web", "--replicas=0"), reverts, pause)
	n.awaitOutput("kubectl get deployment web -o jsonpath=replicas:{.spec.replicas}", "replicas:1")
	n.wantOutput(n.kubectl("set", "image", "deployment", "web", "main=holdfast.local/demo"), reverts, pause)
	n.wantOutput(n.kubectl("delete", "configmap", "site"), "shop.yaml defines ConfigMap default/site, so the node creates it again", pause)
	n.awaitOutput("kubectl get configmap site -o yaml", "name: shop")

	n.holdfast("pause", "shop")
	silent("scale deployment web --replicas=0")
	n.holdfast("stop", "scaled")
	if log := read(t, filepath.Join(n.root, "logs", "holdfast.log")); strings.Contains(log, "holdfast pause") {
		t.Errorf("the node has warned itself:\n%s", log)
	}
	n.holdfast("resume", "shop")
	n.remove("shop.yaml")
	n.remove("scaled.yaml")
}

func testFurtherAddress(t *testing.T, w *isolatedHost, n *node) {
	const further = "192.0.2.13" // It sorts before the node's own address.
	w.host.run(t, "ip address add "+further+"/32 dev eth0")
	w.lan.run(t, "ip route add "+further+" via "+hostAddress)
	site := func(address string) {
		n.write("site.yaml", strings.Replace(publishedApp("site", "site", 80), "type: Load", "loadBalancerIP: '"+address+"', type: Load", 1))
	}

	n.awaitServer("proxy", 80)
	site(hostAddress)
	n.eventually("the holder keeps the node's own address", n.hasProblem("already used by Service default/proxy on all addresses"))
	n.awaitOutput("status", "to share this one, add a further address", "spec.loadBalancerIP")

	// The edit adds a port, so it has to pass the check of ports.
	site(further)
	shared := allOf(
		w.lan.serves(further+":80", "from site"), w.lan.serves(hostAddress+":80", "from proxy"), w.host.serves("127.0.0.1:80", "from proxy"),
		n.hasIngress("site", further), n.hasIngress("proxy", hostAddress),
	)
	n.eventually("each Service has its address", shared)
	n.holdfast("wait", "site")
	n.holdfast("restart")
	n.wantOutput(n.kubectl("exec", "deployment/site", "--", "/demo", "cat", "/etc/hostname"), "site-")
	n.eventually("a restart changes nothing", shared)

	n.remove("site.yaml")
	n.eventually("the address returns to the holder", w.lan.serves(further+":80", "from proxy"))
}

func testRoutes(n *node) {
	for kind, group := range map[string]string{"HTTPRoute": "gateway.networking.k8s.io", "IngressRoute": "traefik.io"} {
		n.kubectlIn(fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: %[1]s.%[2]s, annotations: {api-approved.kubernetes.io: unapproved}},
  spec: {group: %[2]s, scope: Namespaced, names: {kind: %[3]s, plural: %[1]s}, versions: [
    {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
			strings.ToLower(kind)+"s", group, kind), "apply", "-f", "-")
	}
	routes := func(service string) string {
		return server("news", "", "") + serviceFor("news", "news", 8080) + fmt.Sprintf(`---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: a}, spec: {hostnames: [a.example.com], rules: [{backendRefs: [{name: %[1]s, port: 8080}]}]}}
---
{apiVersion: traefik.io/v1, kind: IngressRoute, metadata: {name: b}, spec: {routes: [
  {match: 'Host("b.example.com")', services: [{name: %[1]s, port: 8080}]}, {match: 'Path("/api")', services: [{name: api@internal}]}]}}
`, service)
	}

	n.write("news.yaml", routes("nwes"))
	n.awaitOutput("status news", "a.example.com", "b.example.com")
	n.eventually("both routes are reported", n.hasWarning(
		"HTTPRoute default/a: its namespace has no Service named nwes;", "IngressRoute default/b: its namespace has no Service named nwes;",
	))
	n.write("news.yaml", routes("news"))
	n.eventually("no route is reported", func() error {
		if problems := n.problems(); health.Has(problems, health.IngressServiceMissing) {
			return fmt.Errorf("got %v", problems)
		}
		return nil
	})
	n.remove("news.yaml")
}

func testIneffectiveManifests(t *testing.T, n *node) {
	n.write("moved.yaml", server("moved", "env: [{name: TZ, value: '${TIMEZONE}'}], securityContext: {capabilities: {drop: [CAP_NET_RAW]}}", "")+
		"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: coredns-custom, namespace: kube-system}}\n"+
		demoWorkload("CronJob", "script", `schedule: "@yearly", suspend: true`, demoImage, "sh, -c, 'echo ${HOME}'", "", "restartPolicy: Never")+
		configMap("script", "run.sh: 'echo ${HOME}'"))
	n.holdfast("wait", "moved")

	texts := []string{"replaces no variables", "without the prefix CAP_", "dns.forwardZones"}
	n.wantOutput(n.holdfast("check", filepath.Join(n.root, "manifests", "moved.yaml")), texts...)
	got := slices.DeleteFunc(n.problems(), func(p health.Problem) bool { return p.File != "moved.yaml" })
	if err := containsAll(fmt.Sprint(got), texts...); err != nil || len(got) != len(texts) {
		t.Errorf("got %v, want one warning for each of %q", got, texts)
	}
}
