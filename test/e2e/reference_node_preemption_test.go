//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
)

const priorityPod = `apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  nodeName: edge-1
  priorityClassName: %q
  terminationGracePeriodSeconds: 60
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [%s]
    resources: %s
`

// TestCriticalPod preempts pods for a critical pod that requests all of the node's capacity, and
// then for a static pod that requests much of it.
func TestCriticalPod(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	var node v1.Node
	if err := json.Unmarshal([]byte(n.kubectl("get", "node", "edge-1", "-o", "json")), &node); err != nil {
		t.Fatal(err)
	}
	apply := func(name, class, args, resources string) {
		n.kubectlIn(fmt.Sprintf(priorityPod, name, class, args, resources), "apply", "-f", "-")
		n.running(name)
	}
	apply("best-effort", "", "pause", "{}")
	apply("burstable", "", "pause", "{requests: {cpu: 100m, memory: 100Mi}}")
	apply("guaranteed", "", "pause", "{requests: {cpu: 100m, memory: 100Mi}, limits: {cpu: 100m, memory: 100Mi}}")
	all := node.Status.Allocatable
	apply("critical", "system-cluster-critical", "pause", fmt.Sprintf("{requests: {cpu: %s, memory: %q}}", all.Cpu(), all.Memory()))
	for _, name := range []string{"burstable", "guaranteed"} {
		n.eventually(name+" is preempted", func() error {
			s := n.pod(name).Status
			_, c := podutil.GetPodCondition(&s, v1.DisruptionTarget)
			if s.Phase != v1.PodFailed || c == nil || c.Reason != v1.PodReasonTerminationByKubelet { // although their processes exit with code 0
				return fmt.Errorf("status: %+v", s)
			}
			return nil
		})
	}
	if pod := n.pod("best-effort"); pod.Status.Phase != v1.PodRunning || hasDisruption(pod) {
		t.Errorf("the best-effort pod frees nothing but was preempted: %+v", pod.Status)
	}
	n.eventually("the events", func() error {
		return containsAll(n.kubectl("get", "events"), "Preempting", "Preempted in order to admit critical pod")
	})

	// No pod is preempted for a request that exceeds the node's capacity.
	n.write("huge.yaml", fmt.Sprintf(priorityPod, "huge", "system-node-critical", "pause", `{requests: {cpu: "10000"}}`))
	endedBy(n, "huge-edge-1", "UnexpectedAdmissionError", admissionError(n, "huge-edge-1"), "")
	n.running("critical")
	n.remove("huge.yaml")
	n.write("agent.yaml", fmt.Sprintf(priorityPod, "agent", "system-node-critical", "pause", "{requests: {cpu: 500m}}"))
	n.running("agent-edge-1")
	n.eventually("the lower-priority pod is preempted", func() error {
		if s := n.pod("critical").Status; s.Phase != v1.PodFailed {
			return fmt.Errorf("status: %+v", s)
		}
		return nil
	})
}

// admissionError waits until a pod is rejected at admission, and returns its message.
func admissionError(n *node, name string) string {
	n.t.Helper()
	var message string
	n.eventually(name+" is not admitted", func() error {
		pod := n.pod(name)
		if pod == nil {
			return fmt.Errorf("no such pod")
		}
		message = pod.Status.Message
		return containsAll(message, "Pod was rejected: Unexpected error while attempting to recover from admission failure: preemption: error finding a set of pods to preempt")
	})
	return message
}
