//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
)

// TestPodEdgeCases covers pods whose handling depends on the real runtime or API. The subtests are
// independent and share one node.
func TestPodEdgeCases(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()
	for name, test := range map[string]func(*testing.T, *node){
		"a group without a user":         testGroupAlone,
		"subPath of a read-only claim":   testReadOnlyClaimSubPath,
		"an edit with a written UID":     testWrittenUID,
		"a finished container's removal": testFinishedRemoved,
		"the PodResources API":           testPodResources,
		"an agent restart":               testAgentWasDown,
	} {
		t.Run(name, func(t *testing.T) {
			sub := *n
			sub.t = t
			test(t, &sub)
		})
	}
}

func testGroupAlone(t *testing.T, n *node) {
	if got := n.printed("group", "echo $(id -u):$(id -g)", "", "  securityContext: {runAsGroup: 1234}\n"); got != "0:1234\n" {
		t.Errorf("runs as %q", got)
	}
}

func testReadOnlyClaimSubPath(t *testing.T, n *node) {
	dir := t.TempDir()
	n.kubectlIn(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: shared}, spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce],
  local: {path: %q}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
`, dir), "apply", "-f", "-")
	n.kubectlIn(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: shared},
  spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: shared, resources: {requests: {storage: 1Mi}}}}
`, "apply", "-f", "-")
	got := n.printed("reader", "mkdir /v/d 2>&1",
		"    volumeMounts: [{name: v, mountPath: /v, subPath: new}]\n",
		"  volumes: [{name: v, persistentVolumeClaim: {claimName: shared, readOnly: true}}]\n")
	if err := containsAll(got, "Read-only file system"); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "new")); err != nil {
		t.Error(err)
	}
	n.kubectl("delete", "pvc/shared", "pv/shared", "--timeout=3m")
}

func testWrittenUID(t *testing.T, n *node) {
	write := func(seconds string) {
		n.write("fixed.yaml", strings.Replace(demoPod("fixed", "sleep, '"+seconds+"'", ""), "metadata:\n", "metadata:\n  uid: 11111111-2222-3333-4444-555555555555\n", 1))
	}
	write("1000")
	before := n.running("fixed-edge-1").Status.ContainerStatuses[0].ContainerID
	write("2000")
	n.eventually("the mirror pod shows the edit", func() error {
		pod := n.pod("fixed-edge-1")
		if pod == nil {
			return errors.New("no mirror pod")
		}
		return containsAll(strings.Join(pod.Spec.Containers[0].Args, " "), "2000")
	})
	if got := n.running("fixed-edge-1").Status.ContainerStatuses[0].ContainerID; got != before {
		t.Errorf("container %s, want %s", got, before)
	}
	n.remove("fixed.yaml")
}

func testFinishedRemoved(t *testing.T, n *node) {
	dir := t.TempDir()
	n.busyboxPod("half", "echo ran >>/v/runs", `    volumeMounts: [{name: v, mountPath: /v}]
  - {name: other, image: "holdfast.local/demo:latest", args: [sleep, forever]}
`, fmt.Sprintf("  volumes: [{name: v, hostPath: {path: %q}}]\n", dir))
	var id string
	n.eventually("one container has finished", func() error {
		s := n.pod("half").Status.ContainerStatuses
		if len(s) != 2 || s[0].State.Terminated == nil || s[1].State.Running == nil {
			return fmt.Errorf("status: %+v", s)
		}
		_, id, _ = strings.Cut(s[0].ContainerID, "://")
		return nil
	})
	conn, err := cri.Dial("unix://" + n.openInstance().Run("containerd.sock"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(cri.New(conn, cri.Config{}).RemoveContainer(t.Context(), id), conn.Close()); err != nil {
		t.Fatal(err)
	}
	// The first sync after a restart has seen the removal, and the second follows all of its starts.
	n.stopAgent()
	n.up()
	for _, name := range []string{"first", "second"} {
		n.kubectl("debug", "half", "--container", name, "--profile=general", "--image=holdfast.local/demo:latest", "--", "/demo", "sleep", "0")
		n.eventually(name+" has run", func() error {
			return containsAll(n.kubectl("get", "pod", "half", "-o", `jsonpath={.status.ephemeralContainerStatuses[?(@.name=="`+name+`")].state}`), "terminated")
		})
	}
	if got := n.pod("half").Status.ContainerStatuses[0]; got.State.Terminated == nil || !strings.HasSuffix(got.ContainerID, id) {
		t.Errorf("status: %+v, want that of the only run", got)
	}
	if runs, err := os.ReadFile(filepath.Join(dir, "runs")); string(runs) != "ran\n" {
		t.Errorf("runs: %q, %v", runs, err)
	}
	n.kubectl("delete", "pod", "half", "--timeout=3m")
}

func testAgentWasDown(t *testing.T, n *node) {
	dir := t.TempDir()
	n.write("hooked.yaml", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: hooked}, spec: {volumes: [{name: v, hostPath: {path: %q}}],
  containers: [{name: main, image: "holdfast.local/demo:latest", args: [sleep, forever], volumeMounts: [{name: v, mountPath: /v}],
    lifecycle: {preStop: {exec: {command: [/demo, write, /v/stopped, bye]}}}}]}}
`, dir))
	n.kubectlIn(demoPod("huge", "serve", "    resources: {requests: {cpu: '9999'}}\n  nodeName: edge-1\n"), "apply", "-f", "-")
	n.running("hooked-edge-1")
	var rejected v1.PodStatus
	n.eventually("the pod is rejected", func() error {
		rejected = n.pod("huge").Status
		return containsAll(rejected.Reason, "OutOfcpu")
	})

	n.stopAgent()
	n.remove("hooked.yaml")
	n.up()
	n.eventually("the removed pod's preStop hook has run", func() error {
		_, err := os.Stat(filepath.Join(dir, "stopped"))
		return err
	})
	if diff := cmp.Diff(n.pod("huge").Status, rejected); diff != "" {
		t.Errorf("the rejected pod's status (-got +want):\n%s", diff)
	}
	n.kubectl("delete", "pod", "huge", "--timeout=3m")
}
