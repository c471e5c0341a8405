package localapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// waitForPod waits until a pod meets a condition, and returns it.
func waitForPod(t *testing.T, client kubernetes.Interface, namespace, name, what string, done func(*corev1.Pod) bool) (pod *corev1.Pod) {
	t.Helper()
	testkit.Eventually(t, "pod "+name+" "+what, func() (err error) {
		if pod, err = client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{}); err == nil && !done(pod) {
			err = fmt.Errorf("node %q, status %+v", pod.Spec.NodeName, pod.Status)
		}
		return err
	})
	return pod
}

func waitBound(t *testing.T, client kubernetes.Interface, namespace, name string) *corev1.Pod {
	t.Helper()
	return waitForPod(t, client, namespace, name, "is bound", func(p *corev1.Pod) bool { return p.Spec.NodeName != "" })
}

func waitPending(t *testing.T, client kubernetes.Interface, namespace, name, message string) *corev1.Pod {
	t.Helper()
	return waitForPod(t, client, namespace, name, "reports "+message, func(p *corev1.Pod) bool {
		return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodScheduled && strings.Contains(c.Message, message)
		})
	})
}

// removePod deletes a pod at once, as its kubelet does when it has terminated.
func removePod(t *testing.T, client kubernetes.Interface, namespace, name string) {
	t.Helper()
	if err := client.CoreV1().Pods(namespace).Delete(t.Context(), name, *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
}

// A node is upgraded with a pending pod of high priority, and preemption is turned on later.
func TestPreemption(t *testing.T) {
	const ns = "preemption"
	cfg := testConfig(t.TempDir(), testLog)
	var s *Server
	var client kubernetes.Interface
	run := func(preemption bool) (stop func()) {
		cfg.Preemption = preemption
		var err error
		if s, err = New(cfg); err != nil {
			t.Fatal(err)
		}
		stop = runServer(t, s)
		client = clientFor(t, s.AdminConfig())
		return stop
	}
	create := func(name, class, cpu string) {
		applyEventually(t, s, ns, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s},
			spec: {priorityClassName: %q, containers: [{name: c, image: i, resources: {requests: {cpu: %q}}}]}}`, name, class, cpu))
	}

	stop := run(false)
	createNode(t, s)
	if _, err := client.CoreV1().Nodes().Patch(t.Context(), "node1", types.MergePatchType, []byte(`{"status": {"capacity": {"cpu": "4"}, "allocatable": {"cpu": "4"}}}`), metav1.PatchOptions{}, "status"); err != nil {
		t.Fatal(err)
	}
	newNamespace(t, client, ns)
	apply(t, s, "", `{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}`)
	apply(t, s, "", `{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: polite}, value: 20, preemptionPolicy: Never}`)
	create("low", "", "3")
	waitBound(t, client, ns, "low")
	create("polite", "polite", "3")
	waitPending(t, client, ns, "polite", "preemptionPolicy=Never")
	removePod(t, client, ns, "polite")
	create("high", "high", "4")
	waitPending(t, client, ns, "high", `set "preemption: true"`)
	if low := waitBound(t, client, ns, "low"); low.DeletionTimestamp != nil {
		t.Fatal("a pod was preempted although preemption is off")
	}
	stop()

	defer run(true)()
	if high := waitPending(t, client, ns, "high", "waiting for pods of lower priority"); high.Status.NominatedNodeName != "node1" {
		t.Errorf("got nominated node %q, want node1", high.Status.NominatedNodeName)
	}
	low := waitForPod(t, client, ns, "low", "terminates", func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	if !slices.ContainsFunc(low.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonPreemptionByScheduler
	}) {
		t.Errorf("the victim has conditions %+v, want DisruptionTarget", low.Status.Conditions)
	}
	testkit.Until(t, "the event Preempted", func() bool {
		events, err := client.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{FieldSelector: "reason=Preempted,involvedObject.name=low"})
		return err == nil && len(events.Items) == 1
	})
	// One CPU is free, but it is held for the preemptor.
	create("small", "", "1")
	waitPending(t, client, ns, "small", "Insufficient cpu")
	removePod(t, client, ns, "low")
	waitBound(t, client, ns, "high")
}
