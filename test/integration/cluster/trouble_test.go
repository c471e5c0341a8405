//go:build full

package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// drain drains the node of a pod that a PodDisruptionBudget protects.
func (c *cluster) drain() {
	c.kubectl("create", "poddisruptionbudget", "web", "--selector=app=web", "--min-available=4")
	pod := c.awaitPods("web", 4, nil)[0]
	c.eventually("the budget counts the pods", prints("4"), "get", "pdb", "web", "-o", "jsonpath={.status.currentHealthy}")
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: pod.Name, Namespace: pod.Namespace}}
	if err := c.admin.CoreV1().Pods(pod.Namespace).EvictV1(c.t.Context(), eviction); !apierrors.IsTooManyRequests(err) {
		c.t.Fatalf("evicted against the budget: %v", err)
	}
	c.kubectl("patch", "pdb", "web", "-p", `{"spec":{"minAvailable":3}}`)
	from := c.node(pod.Spec.NodeName)
	to := c.other(from)
	c.kubectl("drain", from.Name, "--ignore-daemonsets", "--delete-emptydir-data", "--pod-selector=app=web", "--timeout=4m")
	c.awaitPods("web", 4, func(p v1.Pod) bool { return p.Spec.NodeName == to.Name })
	c.awaitContainers(from, "no container of web is running", func(running map[string]string) bool {
		for key := range running {
			if strings.HasPrefix(key, "default/web-") {
				return false
			}
		}
		return true
	})
	c.kubectl("uncordon", from.Name)
	c.awaitReady(from)
	c.kubectl("delete", "pdb", "web")
}

// containers returns the IDs of a node's running containers, by NAMESPACE/POD/CONTAINER.
func containers(ctx context.Context, n *kubeadm.Node) (_ map[string]string, err error) {
	conn, err := cri.Dial("unix://" + n.Path("/run/containerd/containerd.sock"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	response, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{
		Filter: &runtimeapi.ContainerFilter{State: &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING}},
	})
	running := map[string]string{}
	for _, c := range response.GetContainers() {
		labels := c.GetLabels()
		running[labels[runtimelabels.PodNamespace]+"/"+labels[runtimelabels.PodName]+"/"+c.GetMetadata().GetName()] = c.GetId()
	}
	return running, err
}

// awaitContainers waits until a node's running containers satisfy ok.
func (c *cluster) awaitContainers(n *kubeadm.Node, what string, ok func(running map[string]string) bool) {
	c.t.Helper()
	c.await(what+" on "+n.Name, func(ctx context.Context) (bool, error) {
		running, err := containers(ctx, n)
		return err == nil && ok(running), errors.Join(err, fmt.Errorf("running containers: %v", running))
	})
}

// settled returns a node's running containers once only the long-running ones remain; Job pods
// come and go.
func settled(running map[string]string) map[string]string {
	kept := maps.Clone(running)
	maps.DeleteFunc(kept, func(key, _ string) bool { return strings.HasPrefix(key, "default/ticks-") })
	return kept
}

// cutOff disconnects a node until the cluster marks it unreachable, and then reconnects it. By then
// the cluster's reaction is decided; "make faults" extends the partition by ten minutes, which
// outlasts every connection and backoff.
func (c *cluster) cutOff() {
	n := c.nodes[1]
	c.shell(n, "mkdir /mnt/end")
	c.apply(`apiVersion: v1
kind: Pod
metadata: {name: crashes, labels: {app: crashes}}
spec:
  nodeName: ` + n.Name + `
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: ` + busyboxImage + `
    imagePullPolicy: Never
    command: [sh, -c, 'until test -e /end/now; do sleep 1; done; /bin/busybox rm /end/now']
    volumeMounts: [{name: end, mountPath: /end}]
  volumes: [{name: end, hostPath: {path: /mnt/end}}]
`)
	c.awaitPods("crashes", 1, nil)
	before, err := containers(c.t.Context(), n)
	c.must(err)
	const crashing = "default/crashes/main"

	c.must(c.Disconnect(c.t.Context(), n))
	c.shell(n, "touch /mnt/end/now") // the container exits and restarts while the API server is unreachable
	c.awaitContainers(n, "the exited container is restarted", func(running map[string]string) bool {
		return running[crashing] != "" && running[crashing] != before[crashing]
	})
	c.await("the cluster gives "+n.Name+" up", func(ctx context.Context) (bool, error) {
		node, err := c.admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		ready := condition(node, v1.NodeReady)
		return ready.Status == v1.ConditionUnknown && len(node.Spec.Taints) > 0, fmt.Errorf("%s: %s", ready.Reason, ready.Message)
	})
	if testkit.Soak {
		time.Sleep(10 * time.Minute)
	}
	c.must(c.Connect(c.t.Context(), n))
	c.awaitReady(n)

	c.await("the restart is reported to the cluster", func(ctx context.Context) (bool, error) {
		pod, err := c.admin.CoreV1().Pods(metav1.NamespaceDefault).Get(ctx, "crashes", metav1.GetOptions{})
		if err != nil || len(pod.Status.ContainerStatuses) == 0 {
			return false, err
		}
		return pod.Status.ContainerStatuses[0].RestartCount == 1, fmt.Errorf("status %v", pod.Status.ContainerStatuses)
	})
	after, err := containers(c.t.Context(), n)
	c.must(err)
	delete(before, crashing)
	delete(after, crashing)
	if before, after := settled(before), settled(after); !maps.Equal(before, after) {
		c.t.Errorf("containers before %v, after %v, want the same", before, after)
	}
	c.kubectl("delete", "pod", "crashes", "--timeout=4m")
}

// death kills a node's agent until its pods have been rescheduled.
func (c *cluster) death() {
	c.apply(`apiVersion: apps/v1
kind: Deployment
metadata: {name: mobile}
spec:
  selector: {matchLabels: {app: mobile}}
  template:
    metadata: {labels: {app: mobile}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations:
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 1}
      containers:
      - {name: main, image: ` + demoImage + `, imagePullPolicy: IfNotPresent, args: [serve]}
`)
	pod := c.awaitPods("mobile", 1, nil)[0]
	n := c.node(pod.Spec.NodeName)
	key := "default/" + pod.Name + "/main"
	c.shell(n, "systemctl kill --kill-whom=main --signal=KILL kubelet; systemctl stop kubelet") // or systemd would start it again
	c.awaitPods("mobile", 1, func(p v1.Pod) bool { return p.Spec.NodeName == c.other(n).Name })
	running, err := containers(c.t.Context(), n)
	if err != nil || running[key] == "" {
		c.t.Errorf("on the node without an agent: %v, %v, want %s in it", running, err, key)
	}
	c.shell(n, "systemctl start kubelet")
	c.awaitReady(n)
	c.awaitContainers(n, "the rescheduled pod is terminated", func(running map[string]string) bool { return running[key] == "" })
	c.await("the old pod is deleted from the API", func(ctx context.Context) (bool, error) {
		_, err := c.admin.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), err
	})
}
