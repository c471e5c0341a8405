//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// upFromShell starts the node with a binary, under the usual soft limit of a shell.
func upFromShell(n *node, binary string) {
	n.t.Helper()
	n.mustShell("ulimit -Sn 1024; " + binary + " up --detach --node-name " + n.name + " " + strings.Join(n.flags, " "))
	in := n.openInstance()
	n.instances[in.ID] = in
}

// wantRaisedOpenFiles checks that the soft limit of a pod's first process is this process's hard limit.
func wantRaisedOpenFiles(n *node, pod string) {
	n.t.Helper()
	var limit unix.Rlimit
	testkit.Must(n.t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	limits := strings.Join(strings.Fields(n.kubectl("exec", pod, "--", "/bin/cat", "/proc/1/limits")), " ")
	if err := containsAll(limits, fmt.Sprintf("Max open files %d ", min(limit.Max, 1<<20))); err != nil {
		n.t.Error(err)
	}
}

// restoreInto copies an object into another namespace with its labels, annotations and managedFields, as
// Velero does. It returns the result of uidOf.
func restoreInto(n *node, namespace, object string) string {
	n.t.Helper()
	var obj unstructured.Unstructured
	testkit.Must(n.t, obj.UnmarshalJSON([]byte(n.kubectl("get", object, "--show-managed-fields", "-o", "json"))))
	obj.SetNamespace(namespace)
	obj.SetUID("")
	obj.SetResourceVersion("")
	text, err := obj.MarshalJSON()
	testkit.Must(n.t, err)
	n.kubectlIn(string(text), "create", "-f", "-")

	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"managedFields": obj.GetManagedFields()}})
	testkit.Must(n.t, err)
	n.kubectl("patch", "-n", namespace, object, "--type", "merge", "-p", string(patch))
	return n.uidOf(object, "-n", namespace)
}

// TestAsInACluster does what monitoring agents, replicated databases and backup tools do in a cluster.
func TestAsInACluster(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).newNode(t)
	testkit.Must(t, os.Mkdir(filepath.Join(n.root, "manifests"), 0o755))
	// Each pod makes one attempt, and has no CA certificate. Netdata builds its URL from the same variables.
	const getAPI = `get, "https://$(KUBERNETES_SERVICE_HOST):$(KUBERNETES_PORT_443_TCP_PORT)/version"`
	n.write("first.yaml", demoPod("first", getAPI, "  restartPolicy: Never\n"))
	n.write("host.yaml", demoPod("host", getAPI, "  restartPolicy: Never\n  hostNetwork: true\n"))
	upFromShell(n, holdfastBin)
	gateway := n.openInstance().Gateway().String()
	n.write("web.yaml", server("web", "", ""))
	n.waitForApp("web")
	web := &n.podsOfApp("web")[0]
	client := n.podNetns(web)

	n.subtest("the first pods reach the API through its Service", func(*testing.T) {
		clusterIP := n.getService("kubernetes").Spec.ClusterIP
		for _, pod := range []string{"first", "host"} {
			n.awaitOutput("kubectl logs "+pod+"-"+n.name, "https://"+clusterIP+":443/version", "unknown authority")
		}
		n.prints(clusterIP+"\n"+gateway, "exec", web.Name, "--", "/demo", "env", "KUBERNETES_PORT_443_TCP_ADDR", "KUBERNETES_PORT_6443_TCP_ADDR")
	})

	n.subtest("the node's name resolves", func(*testing.T) {
		n.eventually("the node's name", client.resolves(gateway, n.name+". A", gateway))
	})

	n.subtest("the shell's limit on open files is not inherited", func(*testing.T) {
		n.importBusybox()
		n.busyboxPod("shell", "sleep 1d", "", "")
		n.running("shell")
		wantRaisedOpenFiles(n, "shell")
	})

	n.subtest("a leader's address stays in empty Endpoints", func(t *testing.T) {
		leader := func(version string) string {
			return "{apiVersion: v1, kind: Service, metadata: {name: leader}, spec: {ports: [{port: 8080}]}}\n---\n" +
				"{apiVersion: v1, kind: Endpoints, metadata: {name: leader, labels: {version: " + version + "}}, subsets: []}\n"
		}
		n.write("leader.yaml", leader("one"))
		n.awaitOutput("kubectl get endpoints leader --show-labels", "version=one")
		subsets := "subsets: [{addresses: [{ip: " + web.Status.PodIP + "}], ports: [{port: 8080}]}]"
		n.kubectl("patch", "endpoints", "leader", "--field-manager", "Patroni", "--type", "merge", "-p", subsets)

		// The edit shows that the node has applied the document again.
		n.write("leader.yaml", leader("two"))
		n.awaitOutput("kubectl get endpoints leader --show-labels", "version=two")
		if err := containsAll(n.kubectl("get", "endpoints", "leader"), web.Status.PodIP); err != nil {
			t.Fatal(err)
		}
		n.eventually("the Service leads to the leader", client.serves(n.getService("leader").Spec.ClusterIP+":8080"))
	})

	n.subtest("restored copies are not pruned", func(t *testing.T) {
		const revision = "secret/sh.helm.release.v1.shop.v1"
		n.write("shop.yaml", n.inlineChart("shop", "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}}"))
		n.awaitOutput("kubectl get --show-labels "+revision, "status=deployed", "holdfast.dev/applied-as")
		n.kubectl("create", "namespace", "copy")
		deployment := restoreInto(n, "copy", "deployment/web")
		restoreInto(n, "copy", revision)

		n.remove("web.yaml")
		n.remove("shop.yaml")
		n.awaitAbsent("deployment/web")
		n.awaitAbsent("configmap/shop")
		if got := n.uidOf("deployment/web", "-n", "copy"); got != deployment {
			t.Errorf("the copy of the Deployment is %q, want %q", got, deployment)
		}
		if labels := n.kubectl("get", "-n", "copy", revision, "--show-labels"); strings.Contains(labels, "restorable") || strings.Contains(labels, "uninstall") {
			t.Errorf("the removal of the copied release has begun: %s", labels)
		}
	})
}
