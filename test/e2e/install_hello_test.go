package e2e

import (
	"os"
	"strings"
	"testing"
)

// TestHello follows the README's first example, and reads "holdfast status" along the way.
func TestHello(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	example, err := os.ReadFile("../../examples/hello.yaml")
	if err != nil {
		t.Fatal(err)
	}
	// shows waits for a status with the texts, whatever the width of its columns.
	shows := func(texts ...string) {
		n.t.Helper()
		n.eventually("status shows "+texts[0], func() error {
			out, _ := n.try("status", "-o", "wide")
			return containsAll(strings.Join(strings.Fields(out), " "), texts...)
		})
	}

	n.subtest("the Service is reached from the host, the LAN and a pod", func(*testing.T) {
		n.write("hello.yaml", string(example))
		n.eventually("the host reaches it", w.host.serves("127.0.0.1:8000", "hello from hello-"))
		n.eventually("the LAN reaches it", w.lan.serves(hostAddress+":8000", "hello from hello-"))
		n.eventually("a pod reaches it by name", func() error {
			out, _ := n.tryKubectl("", "exec", "deployment/hello", "--", "/demo", "get", "http://hello:8000")
			return containsAll(out, "hello from hello-")
		})
		shows("APPLICATION STATE READY REVISION BACKUP ADDRESS hello", "1/1 1 - "+hostAddress+":8000")
		shows("deployment/hello 1/1 Ready", "hello LoadBalancer 1 "+hostAddress+":8000", "Nothing is wrong")
	})

	mistyped := strings.NewReplacer(
		"demo:latest", "missing:1", "IfNotPresent", "Never", "spec:\n  selector:", "spec:\n  progressDeadlineSeconds: 1\n  selector:",
	).Replace(string(example))
	n.subtest("an edit with a missing image is not applied", func(*testing.T) {
		n.write("hello.yaml", mistyped)
		shows("deployment/hello 1/1 Ready", "missing:1", "hello Held 1/1 1", "ManifestNotApplied")
	})

	n.subtest("a stuck rollout is explained, and the old pod serves", func(t *testing.T) {
		const unguarded = "metadata:\n  annotations: {holdfast.dev/preflight: 'false', holdfast.dev/rollback: never}\n"
		n.write("hello.yaml", strings.Replace(mistyped, "metadata:\n", unguarded, 1))
		shows("deployment/hello 1/1 Stuck", "imagePullPolicy is Never: cannot pull image", "ErrImageNeverPull")
		if err := w.host.serves("127.0.0.1:8000", "hello from hello-")(); err != nil {
			t.Error(err)
		}
		n.write("hello.yaml", string(example))
		shows("deployment/hello 1/1 Ready", "Nothing is wrong")
	})

	n.subtest("objects without effect are warnings", func(*testing.T) {
		n.write("unserved.yaml", `apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: hello}
spec: {defaultBackend: {service: {name: hello, port: {number: 8000}}}}
`)
		shows("Ingress default/hello", "has no controller", "Nothing is wrong")
	})
}
