//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// exposed returns a Deployment and a LoadBalancer Service for it on port.
func exposed(name string, port int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "holdfast.local/demo:latest", args: [serve]}]
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {type: LoadBalancer, selector: {app: %[1]s}, ports: [{port: %[2]d, targetPort: 8080}]}
`, name, port)
}

// awaitCode waits until the node reports an error with that code, and returns it.
func awaitCode(n *node, code health.Code) (found health.Problem) {
	n.t.Helper()
	n.eventually("the node reports "+string(code), func() error {
		problems, _ := health.Split(n.problems())
		i := slices.IndexFunc(problems, func(p health.Problem) bool { return p.Code == code })
		if i < 0 {
			return fmt.Errorf("it reports %v", problems)
		}
		found = problems[i]
		return nil
	})
	return found
}

// occupy creates a file in dir that leaves a share of the filesystem free.
func occupy(t *testing.T, dir string, freeShare float64) (free func()) {
	t.Helper()
	var disk unix.Statfs_t
	f, err := os.CreateTemp(dir, "other-data")
	if err := errors.Join(err, unix.Statfs(dir, &disk)); err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	blocks := int64(disk.Bavail) - int64(float64(disk.Blocks)*freeShare)
	if err := unix.Fallocate(int(f.Fd()), 0, 0, blocks*int64(disk.Bsize)); err != nil { //nolint:unconvert // 32 bits on arm
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if err := os.Remove(f.Name()); err != nil {
			t.Fatal(err)
		}
	}
}

const nodeWebhook = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.com
  clientConfig: {service: {namespace: default, name: policy}}
  failurePolicy: Fail
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{operations: ["*"], apiGroups: [""], apiVersions: [v1], resources: [nodes, nodes/status]}]
`

// TestStartsWithoutWrites restarts a node in states that reject writes or pods. Its Deployment serves
// again each time.
func TestStartsWithoutWrites(t *testing.T) {
	t.Parallel()
	host, disk := newIsolatedHost(t), smallDisk(t, 2<<30)
	n := newNodeIn(t, filepath.Join(disk, "node"))
	n.netns, n.flags = filepath.Base(string(host.host)), host.configFlags(t)
	n.up()
	serves := func(port int) {
		n.t.Helper()
		n.eventually("the Deployment serves", host.lan.serves(fmt.Sprintf("%s:%d", hostAddress, port)))
	}
	n.write("web.yaml", exposed("web", 8001))
	serves(8001)

	n.subtest("a webhook for Nodes is down", func(*testing.T) {
		n.kubectlIn(nodeWebhook, "apply", "-f", "-")
		n.holdfast("down")
		n.up()
		serves(8001)
		awaitCode(n, health.NodeUpdateRejected)
		n.kubectl("delete", "validatingwebhookconfiguration", "policy")
	})

	n.subtest("other data fills 88 percent of the disk", func(t *testing.T) {
		defer occupy(t, disk, 0.12)()
		n.condition(v1.NodeDiskPressure, v1.ConditionTrue)
		n.holdfast("down")
		n.up()
		serves(8001)
		n.write("new.yaml", exposed("new", 8002))
		serves(8002)
		if !slices.ContainsFunc(n.report().Warnings, func(p health.Problem) bool { return p.Code == health.ResourcePressure }) {
			t.Errorf("no warning of the pressure in %+v", n.report())
		}
	})

	n.subtest("the disk is full", func(t *testing.T) {
		n.holdfast("down")
		defer fill(t, disk)()
		n.up()
		serves(8001)
		awaitCode(n, health.StoreDiskFull)
		n.remove("new.yaml")
		n.kubectl("delete", "deployment", "new", "--ignore-not-found", "--cascade=foreground")
	})
}

// TestDeletesOnFullDisk lets a pod fill the node's disk through its claim. Deleting both frees it.
func TestDeletesOnFullDisk(t *testing.T) {
	t.Parallel()
	host, disk := newIsolatedHost(t), smallDisk(t, 512<<20)
	n := newNodeIn(t, filepath.Join(disk, "node"))
	n.netns, n.flags = filepath.Base(string(host.host)), host.configFlags(t, "disks: {directoryClassMap: {local-path: {quota: Never}}}")
	n.up()
	n.kubectlIn(claimAndPod("hog", "1Mi", "")+"---\n"+exposed("web", 8001), "apply", "-f", "-")
	n.running("hog")
	n.kubectl("rollout", "status", "deployment/web")
	out, _ := n.tryKubectl("", "exec", "hog", "--", "/demo", "burn", "disk", "/data/big", "1Gi")
	t.Log(out)
	awaitCode(n, health.StoreDiskFull)

	n.kubectl("scale", "deployment/web", "--replicas=0")
	n.kubectl("wait", "--for=delete", "pods", "-l", "app=web", "--timeout", waitTimeout.String())
	n.kubectl("delete", "pod/hog", "pvc/hog")
	n.eventually("the API accepts new objects", func() error {
		_, err := n.tryKubectl("", "create", "configmap", "again")
		return err
	})
}

// TestStartsWithFullStore fills the store with ConfigMaps and restarts the node.
func TestStartsWithFullStore(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	n := host.startNode(t)
	serves := host.lan.serves(hostAddress + ":8001")
	n.write("web.yaml", exposed("web", 8001))
	n.eventually("the Deployment serves", serves)
	n.kubectl("create", "namespace", "big")
	batch := strings.Repeat(`{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "big-"}, "data": {"a": "`+strings.Repeat("x", 1e6)+`"}}`, 20)
	for {
		out, err := n.tryKubectl(batch, "create", "-n", "big", "--validate=false", "-f", "-")
		if strings.Contains(out, "is full") {
			break
		}
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}

	n.holdfast("down")
	n.up()
	n.eventually("the Deployment serves again", serves)
	n.kubectl("delete", "namespace", "big")
	n.eventually("the API accepts new objects", func() error {
		_, err := n.tryKubectl("", "create", "configmap", "again")
		return err
	})
}

// TestDamagedStore starts a node whose store is corrupt, and follows the remedy.
func TestDamagedStore(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	n := host.startNode(t, "snapshots: {interval: 1s}")
	n.write("static.yaml", servePod("static", "{containerPort: 8080, hostPort: 8002}"))
	n.write("web.yaml", exposed("web", 8001))
	n.eventually("the Deployment serves", host.lan.serves(hostAddress+":8001"))
	before, _ := nodesnapshot.Newest(n.openInstance())
	n.kubectl("create", "configmap", "retained")
	for range 2 { // the first may have begun before the ConfigMap existed
		n.kubectl("annotate", "configmap", "retained", "--overwrite", "after="+filepath.Base(before.Path))
		n.eventually("there is a new snapshot", func() error {
			newest, ok := nodesnapshot.Newest(n.openInstance())
			if !ok || newest.Path == before.Path {
				return errors.New("not yet")
			}
			before = newest
			return nil
		})
	}
	n.holdfast("down")
	if err := os.WriteFile(filepath.Join(n.root, "etcd", "member", "snap", "db"), []byte("garbage"), 0o600); err != nil {
		t.Fatal(err)
	}

	for range 2 { // the second replaces the first agent
		out, err := n.tryUp()
		if missing := containsAll(out, "the store is damaged", "member/snap/db", "holdfast restore"); err == nil || missing != nil {
			t.Errorf("holdfast up returned %v: %v", err, missing)
		}
		n.eventually("the static pod serves", host.lan.serves(hostAddress+":8002"))
	}
	n.repair(health.StoreDamaged, "")
	n.up()
	n.kubectl("get", "configmap", "retained")
	n.eventually("the Deployment serves again", host.lan.serves(hostAddress+":8001"))
}

// TestStatusWithoutAgent checks that the status says why the agent is not running, and whether pods
// are.
func TestStatusWithoutAgent(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	want := func(code health.Code, texts ...string) {
		t.Helper()
		if err := containsAll(awaitCode(n, code).Message, texts...); err != nil {
			t.Error(err)
		}
	}
	kill(t, n.report().PID)
	want(health.AgentFailed, "was killed", "neither are its pods")

	n.up()
	n.write("web.yaml", servePod("web"))
	n.running("web-edge-1")
	kill(t, n.report().PID)
	want(health.AgentFailed, "its pods are still running (1)")

	if out, err := n.try(append([]string{"up"}, configFlags(t, "nodeNmae: typo")...)...); err == nil {
		t.Fatalf("an invalid configuration is accepted:\n%s", out)
	}
	want(health.AgentFailed, "nodeNmae")

	n.up()
	n.holdfast("down")
	want(health.AgentStopped, "holdfast down", "neither are its pods")
}

// TestDefaultObjectsReturn deletes the objects that the node creates, one of them after replacing it.
func TestDefaultObjectsReturn(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const metrics = "apiservice/v1beta1.metrics.k8s.io"
	n.kubectl("patch", metrics, "--type=merge", "-p", `{"spec": {"service": {"namespace": "default", "name": "other"}, "insecureSkipTLSVerify": true}}`)
	n.kubectl("wait", "--for=condition=Available=false", metrics, "--timeout", waitTimeout.String())
	objects := []string{
		metrics, "apiservice/v1.batch", "storageclass/local-path",
		"clusterrole/view", "clusterrolebinding/holdfast.dev:node", "role/extension-apiserver-authentication-reader",
	}
	n.kubectl(append([]string{"delete", "-n", "kube-system", "--wait=false"}, objects...)...)
	for _, args := range [][]string{append([]string{"get", "-n", "kube-system"}, objects...), {"top", "node"}, {"get", "jobs"}} {
		n.eventually("kubectl "+strings.Join(args, " ")+" succeeds", func() error {
			if out, err := n.tryKubectl("", args...); err != nil {
				return errors.New(out)
			}
			return nil
		})
	}
}

const busyPods = `apiVersion: v1
kind: Pod
metadata: {name: draining}
spec:
  terminationGracePeriodSeconds: 3600
  volumes: [{name: health, configMap: {name: health}}]
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [serve]
    volumeMounts: [{name: health, mountPath: /health}]
    lifecycle: {preStop: {sleep: {seconds: 3000}}}
    readinessProbe: {exec: {command: [/demo, cat, /health/ok]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: starting}
spec:
  terminationGracePeriodSeconds: 3600
  containers:
  - {name: exits, image: "holdfast.local/demo:latest", args: [exit, "3"]}
  - {name: hooked, image: "holdfast.local/demo:latest", args: [serve], lifecycle: {postStart: {sleep: {seconds: 3000}}}}
`

// TestStatusOfBusyPods checks that a probe result and an exit are published during hooks that outlast
// the test.
func TestStatusOfBusyPods(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.kubectl("create", "configmap", "health", "--from-literal=ok=yes")
	n.kubectlIn(busyPods, "apply", "-f", "-")
	timeout := "--timeout=" + waitTimeout.String()
	n.kubectl("wait", "pod/starting", timeout, "--for=jsonpath={.status.containerStatuses[0].state.terminated.exitCode}=3")
	if hooked := n.pod("starting").Status.ContainerStatuses[1]; hooked.State.Waiting == nil {
		t.Errorf("a container in its postStart hook has the state %+v", hooked.State)
	}

	n.running("draining")
	n.kubectl("delete", "pod/draining", "--wait=false")
	n.eventually("the preStop hook runs", func() error { return containsAll(n.kubectl("events", "--for=pod/draining"), "Killing") })
	n.kubectl("patch", "configmap/health", "--type=merge", "-p", `{"data": {"ok": null}}`)
	n.kubectl("wait", "pod/draining", timeout, "--for=condition=Ready=false")
	n.kubectl("delete", "pods", "--all", "--grace-period=1")
}
