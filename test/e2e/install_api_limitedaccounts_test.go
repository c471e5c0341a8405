//go:build full

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// TestLimitedAccountGetsNothingOfTheHost follows a CI account in the namespace "default" of a node with default settings,
// apart from a registry's mirror on port 8106 of the host's address.
func TestLimitedAccountGetsNothingOfTheHost(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t, "images: {mirrors: [{registry: registry.test, endpoints: [{url: 'http://"+hostAddress+":8106'}]}]}")
	ci := &colleague{node: n, namespace: "default", kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
	grant := "holdfast kubeconfig --user ci --role edit --namespace default --ports 8101 --server " + n.report().API + " --file " + ci.kubeconfig

	apply := func(docs string) (string, error) {
		return n.run(docs, kubectlBin, "--kubeconfig", ci.kubeconfig, "apply", "-f", "-")
	}
	mustApply := func(docs string) {
		if out, err := apply(docs); err != nil {
			n.t.Fatalf("%v\n%s", err, out)
		}
	}
	rejection := func(docs, want string) string {
		out, err := apply(docs)
		if err == nil || !strings.Contains(out, want) {
			n.t.Fatalf("got %v, want a rejection with %q:\n%s", err, want, out)
		}
		return out
	}
	balancer := func(name string, port int, more string) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: %d, targetPort: 8080}], %s}}\n",
			name, port, more)
	}
	onHost := server("tool", "", "volumes: [{name: data, hostPath: {path: "+t.TempDir()+"}}]")

	n.subtest("an account that would be root is rejected", func(*testing.T) {
		n.kubectlIn(onHost, "create", "-f", "-")
		n.fails(grant, "would be root on this host: Deployment default/tool violates")
		n.fails("holdfast kubeconfig --user ci --role edit", "--allow-root")
		n.holdfast("kubeconfig", "--user", "reader")
		n.kubectl("delete", "deployment", "tool", "--cascade=foreground")
	})

	n.subtest("no label keeps a stopped application from starting", func(*testing.T) {
		n.write("tool.yaml", n.inlineChart("tool", onHost))
		n.holdfast("wait", "tool")
		n.mustShell(grant + " --allow-root")
		n.holdfast("stop", "tool")
		n.fails(strings.Replace(grant, "--user ci", "--user other", 1), "Deployment default/tool violates")

		n.kubectl("annotate", "-n", "holdfast-accounts", "serviceaccount", "ci", "holdfast.dev/allow-root-")
		n.holdfast("restart")
		n.awaitProblem(health.AccountIsRoot, "ci")
		n.holdfast("start", "tool")
		n.kubectl("wait", "--for=condition=Available", "deployment/tool")

		n.holdfast("kubeconfig", "--revoke", "ci")
		n.remove("tool.yaml")
		n.awaitAbsent("deployment/tool")
		n.eventually("its pod is gone", func() error {
			_, err := n.try("kubeconfig", "--user", "ci", "--role", "edit", "--namespace", "default")
			return err
		})
	})

	n.subtest("the account deploys on a listed port", func(t *testing.T) {
		n.mustShell(grant)
		ci.awaitUser("kubectl get serviceaccount default")
		rejection(backendPod("web", "web", "hostNetwork: true,"), "violates PodSecurity")
		mustApply(backendPod("web", "web", "") + balancer("web", 8101, ""))
		n.eventually("the port is served", allOf(w.lan.serves(hostAddress+":8101", "web"), w.host.serves(hostAddress+":8101", "web")))
		n.eventually("loopback is the host's", w.host.refuses("tcp", "127.0.0.1:8101"))
		w.host.serveHTTP(t, "127.0.0.1:8101", "owner")
		n.eventually("its server responds there", w.host.serves("127.0.0.1:8101", "owner"))
		if port := n.getService("web").Spec.Ports[0].NodePort; port != 0 {
			t.Errorf("got the node port %d", port)
		}
	})

	n.subtest("the rejection has the command that allows a port", func(*testing.T) {
		rejection(balancer("second", 8101, "externalIPs: [192.0.2.9]"), "spec.externalIPs")
		_, command, _ := strings.Cut(rejection(balancer("second", 8102, ""), "port 8102"), `the owner runs "`)
		command, _, _ = strings.Cut(command, `"`)
		n.mustShell(command)
		mustApply(balancer("second", 8102, ""))
		n.eventually("the port is served", w.lan.serves(hostAddress+":8102", "web"))
	})

	n.subtest("a port closes while it is not listed", func(*testing.T) {
		n.kubectl("annotate", "--overwrite", "namespace", "default", portlist.Annotation+"=8101")
		n.awaitProblem(health.ServicePortNotListed, "second")
		n.eventually("the port is closed", allOf(w.lan.refuses("tcp", hostAddress+":8102"), w.host.refuses("tcp", "127.0.0.1:8102")))
		n.repair(health.ServicePortNotListed, "second")
		n.eventually("the port is served", w.lan.serves(hostAddress+":8102", "web"))
	})

	n.subtest("a node port without a name is published once it is listed", func(*testing.T) {
		mustApply(strings.Replace(balancer("solver", 8089, ""), "LoadBalancer", "NodePort", 1))
		service := n.getService("solver")
		nodePort := fmt.Sprint(service.Spec.Ports[0].NodePort)
		n.eventually("only the cluster IP is served", allOf(w.host.serves(service.Spec.ClusterIP+":8089"), w.lan.refuses("tcp", hostAddress+":"+nodePort), n.hasErrors()))
		n.mustShell(strings.Replace(grant, "8101", nodePort, 1))
		n.eventually("the node port is served", w.lan.serves(hostAddress+":"+nodePort, "web"))
	})

	n.subtest("only other hosts reach the owner's Service on the port of a setting", func(*testing.T) {
		n.kubectlIn(balancer("proxy", 8106, ""), "create", "-f", "-")
		n.wantOutput(n.awaitProblem(health.ServicePortInUse, "proxy").Message, "to the host itself")
		n.eventually("the LAN is served", allOf(w.lan.serves(hostAddress+":8106", "web"), w.host.refuses("tcp", hostAddress+":8106")))
		n.kubectl("delete", "service", "proxy")
	})

	n.subtest("a listed range does not give away the port of a setting", func(*testing.T) {
		n.mustShell(strings.Replace(grant, "8101", "8106-8107", 1))
		mustApply(balancer("mirror", 8106, "") + balancer("next", 8107, ""))
		n.wantOutput(n.awaitProblem(health.ServicePortInUse, "mirror").Message, "the node's setting images")
		n.eventually("only the other port is served", allOf(w.lan.serves(hostAddress+":8107", "web"), w.host.refuses("tcp", hostAddress+":8106")))
		ci.do("kubectl delete service mirror")
	})

	named := func(service string) string { return strings.Replace(service, "{port:", "{name: a, port:", 1) }
	n.subtest("the account cannot change the owner's Services", func(t *testing.T) {
		n.write("site.yaml", named(balancer("site", 8103, "")))
		n.write("charted.yaml", n.inlineChart("charted", named(balancer("charted", 8104, ""))))
		n.eventually("the owner's ports are served on loopback too", allOf(w.host.serves("127.0.0.1:8103", "web"), w.host.serves("127.0.0.1:8104", "web")))
		out, _ := n.try("dashboard", "--port", "8103")
		n.wantOutput(out, "has published that port")
		n.awaitState("charted", "Good", "")
		ci.do("kubectl annotate service charted meta.helm.sh/release-name-")
		for _, name := range []string{"site", "charted"} {
			out, err := ci.asUser("kubectl patch service "+name+" --patch", `{"spec": {"type": "ClusterIP", "ports": [{"name": "b", "port": 22}]}}`)
			if err == nil || !strings.Contains(out, "only the owner may") {
				t.Errorf("Service %s: got %v: %s", name, err, out)
			}
		}
	})

	n.subtest("the owner's file publishes no port that the account has left in a Service", func(*testing.T) {
		mustApply(strings.NewReplacer("LoadBalancer", "ClusterIP", "{port:", "{name: b, port:").Replace(balancer("early", 8109, "")))
		n.write("early.yaml", named(balancer("early", 8108, "")))
		n.awaitProblem(health.ServicePortNotListed, "early")
		n.eventually("only the owner's port is served", allOf(w.lan.serves(hostAddress+":8108", "web"), w.lan.refuses("tcp", hostAddress+":8109")))
		n.kubectl("delete", "service", "early")
		n.awaitEnd(health.ServicePortNotListed, "early")
	})

	n.subtest("the account deletes only its own claims", func(t *testing.T) {
		set := demoWorkload("StatefulSet", "db", "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]",
			demoImage, "serve", mountsData, "")
		n.write("files.yaml", claimOf("file", "1Mi")+set)
		n.write("shop.yaml", n.inlineChart("shop", claimOf("chart", "1Mi")))
		n.awaitState("files", "Good", "")
		n.awaitState("shop", "Good", "")

		ci.do("kubectl annotate pvc chart meta.helm.sh/release-name-")
		for _, command := range []string{"helm uninstall shop", "kubectl delete pvc file", "kubectl delete pvc chart", "kubectl delete pvc data-db-0"} {
			if out, err := ci.asUser(command); err == nil {
				t.Errorf("%s succeeds: %s", command, out)
			}
		}
		n.prints("chart data-db-0 file", "get", "pvc", "-o", "jsonpath={.items[*].metadata.name}{..deletionTimestamp}")

		mustApply(claimOf("own", "1Mi"))
		ci.do("kubectl delete pvc own")
		mustApply(strings.ReplaceAll(strings.Replace(set, "spec: {", "spec: {persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, ", 1), ": db", ": own"))
		ci.awaitUser("kubectl get pvc data-own-0 -o yaml", "kind: StatefulSet")
		ci.do("kubectl delete statefulset own")
		n.awaitAbsent("pvc/data-own-0")

		// The node prunes a claim that has no volume.
		n.write("files.yaml", set)
		n.awaitAbsent("pvc/file")
	})

	n.subtest("an account that has become root is an error", func(*testing.T) {
		n.kubectl("label", "--overwrite", "namespace", "default", "pod-security.kubernetes.io/enforce=privileged")
		n.repair(health.AccountIsRoot, "ci")
		n.eventually("the account is revoked", func() error {
			if _, err := ci.asUser("kubectl get pods"); err == nil {
				return errors.New("it lists pods")
			}
			return nil
		})
	})
}
