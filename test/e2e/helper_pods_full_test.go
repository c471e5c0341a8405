//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "k8s.io/api/core/v1"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"
)

func (n *node) demo(pod string, args ...string) string {
	n.t.Helper()
	return n.kubectl(append([]string{"exec", pod, "--", "/demo"}, args...)...)
}

// cat returns the concatenated contents of files in a pod, with "none" for a missing file.
func (n *node) cat(pod string, files ...string) (string, error) {
	n.t.Helper()
	return n.tryKubectl("", "exec", pod, "-c", "main", "--", "sh", "-c",
		"for f in "+strings.Join(files, " ")+"; do cat $f 2>/dev/null || echo -n none; echo -n ' '; done")
}

// printed runs a script in a pod to completion and returns its output.
func (n *node) printed(name, script, container, spec string) string {
	n.t.Helper()
	n.busyboxPod(name, script+"; echo done", container, spec)
	n.eventually(name+" ends", func() error {
		out, err := n.tryKubectl("", "logs", name, "-c", "main")
		if err == nil {
			err = containsAll(out, "done\n")
		}
		return err
	})
	out := n.kubectl("logs", name, "-c", "main")
	n.kubectl("delete", "pod", name, "--wait=false")
	return strings.TrimSuffix(out, "done\n")
}

// hasEvent waits for an event of a pod; events are recorded asynchronously.
func (n *node) hasEvent(pod, text string) {
	n.t.Helper()
	n.eventually("an event of "+pod, func() error { return containsAll(n.kubectl("events", "--for", "pod/"+pod), text) })
}

func (n *node) resize(name, cpu, memory string) {
	n.t.Helper()
	n.kubectl("patch", "pod", name, "--subresource", "resize", "--patch", fmt.Sprintf(
		`{"spec":{"containers":[{"name":"main","resources":{"requests":{"cpu":"%[1]s","memory":"%[2]s"},"limits":{"cpu":"%[1]s","memory":"%[2]s"}}}]}}`, cpu, memory))
}

// resized waits until a pod's status reports the new size and no outstanding resize, and returns
// the pod.
func (n *node) resized(name, cpu, memory string) *v1.Pod {
	n.t.Helper()
	var pod *v1.Pod
	n.eventually("resized", func() error {
		pod = n.pod(name)
		if c := resizeCondition(pod, v1.PodResizePending); c != nil {
			return fmt.Errorf("pending: %+v", c)
		}
		if c := resizeCondition(pod, v1.PodResizeInProgress); c != nil {
			return fmt.Errorf("in progress: %+v", c)
		}
		s := pod.Status.ContainerStatuses[0]
		if s.Resources == nil || s.Resources.Limits.Memory().String() != memory || s.Resources.Limits.Cpu().String() != cpu ||
			s.AllocatedResources.Memory().String() != memory || s.AllocatedResources.Cpu().String() != cpu {
			return fmt.Errorf("resources %+v, allocated %+v", s.Resources, s.AllocatedResources)
		}
		return nil
	})
	return pod
}

func resizeCondition(pod *v1.Pod, kind v1.PodConditionType) *v1.PodCondition {
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == kind {
			return c
		}
	}
	return nil
}

// podResources returns a PodResources client whose calls wait until the API is served.
func (n *node) podResources() podresourcesv1.PodResourcesListerClient {
	n.t.Helper()
	conn, err := grpc.NewClient("unix://"+filepath.Join(n.root, "kubelet", "pod-resources", "kubelet.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			n.t.Error(err)
		}
	})
	return podresourcesv1.NewPodResourcesListerClient(conn)
}
