//go:build full

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/test/fakes/logind"
)

const (
	shutdownMessage = "Pod was terminated in response to imminent node shutdown."
	shutdownPeriods = "  shutdownGracePeriod: 4m\n  shutdownGracePeriodCriticalPods: 2m\n"
)

// TestNodeShutdown announces a host shutdown and then cancels it, with pods of three priority
// classes.
func TestNodeShutdown(t *testing.T) {
	t.Parallel()
	machine := logind.Start(t)
	n := newNode(t)
	n.env = []string{"DBUS_SYSTEM_BUS_ADDRESS=" + machine.Address()}
	n.upWith(shutdownPeriods)
	n.importBusybox()
	slow := "    lifecycle: {preStop: {sleep: {seconds: 2}}}\n  terminationGracePeriodSeconds: 10\n"
	class := func(name string) string { return "  priorityClassName: " + name + "\n" }
	static := map[string]string{"web": slow, "agent": slow + class("system-cluster-critical"), "log": class("system-node-critical")}
	for name, spec := range static {
		n.write(name+".yaml", classedPod(name, "serve", spec))
	}
	n.kubectlIn(fmt.Sprintf(taskPod, busyboxImage), "apply", "-f", "-")
	for name := range static {
		n.running(name + "-edge-1")
	}
	n.running("task")
	awaitInhibitors(n, machine, 1)

	before := time.Now()
	machine.SetDown(true)
	n.eventually("the node is shutting down", func() error {
		return containsAll(n.kubectl("get", "node", "edge-1", "-o", "yaml"), "message: node is shutting down")
	})
	n.kubectlIn(classedPod("late", "serve", ""), "apply", "-f", "-")
	n.write("later.yaml", classedPod("later", "serve", ""))
	awaitInhibitors(n, machine, 0)
	for _, name := range []string{"web-edge-1", "agent-edge-1", "log-edge-1", "task"} {
		endedBy(n, name, "Terminated", shutdownMessage, shutdownMessage)
	}
	endedBy(n, "late", "NodeShutdown", "Pod was rejected: Pod was rejected as the node is shutting down.", "")
	endedBy(n, "later-edge-1", "NodeShutdown", "Pod was rejected: Pod was rejected as the node is shutting down.", "")
	// Timestamps have a resolution of one second. Critical pods are stopped only after the others
	// have terminated; each of the two slow pods takes two seconds.
	web, agent := finished(n.pod("web-edge-1")), finished(n.pod("agent-edge-1"))
	if web.Before(before.Add(time.Second)) || agent.Before(web.Add(time.Second)) {
		t.Errorf("from %v on, web ended at %v, and agent, which is critical, at %v", before, web, agent)
	}
	if took := time.Since(before); took > 2*time.Minute { // the grace period of non-critical pods
		t.Errorf("no pod hangs, but the shutdown took %v", took)
	}

	machine.SetDown(false)
	for _, name := range []string{"web", "agent", "log", "later"} {
		n.running(name + "-edge-1")
	}
	awaitInhibitors(n, machine, 1)
	n.eventually("the node is up", func() error { return containsAll(n.kubectl("get", "nodes"), " Ready ") })
	endedBy(n, "task", "Terminated", shutdownMessage, shutdownMessage)
	n.eventually("the events", func() error {
		return containsAll(n.kubectl("get", "events"), "Shutdown manager detected shutdown event", "Shutdown manager detected shutdown cancellation")
	})

	machine.SetDown(true)
	awaitInhibitors(n, machine, 0)
	kill(t, n.report().PID)
	machine.StopBus()
	machine.SetDown(false)
	n.upWith(shutdownPeriods)
	for _, name := range []string{"web", "agent", "log", "later"} { // after the boot
		n.eventually(name+" runs again", func() error { // the API may still report the terminating pod
			if pod := n.running(name + "-edge-1"); hasDisruption(pod) {
				return fmt.Errorf("it has %+v", pod.Status.Conditions)
			}
			return nil
		})
	}
	endedBy(n, "task", "Terminated", shutdownMessage, shutdownMessage)
	n.waitForStatus("cannot watch the login manager")
	machine.StartBus()
	awaitInhibitors(n, machine, 1)
	n.eventually("the problem clears", func() error {
		if out, _ := n.try("status"); strings.Contains(out, "login manager") {
			return errors.New(out)
		}
		return nil
	})
}

const taskPod = `apiVersion: v1
kind: Pod
metadata: {name: task}
spec:
  containers:
  - name: main
    image: %s
    imagePullPolicy: Never
    command: [sh, -c, "trap 'exit 3' TERM; sleep 1000 & wait"]
`

// classedPod is demoPod with additional pod spec fields after the container.
func classedPod(name, args, spec string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec:\n  containers:\n  - name: main\n    image: holdfast.local/demo:latest\n    args: [%s]\n%s", name, args, spec)
}

// awaitInhibitors waits until the given number of inhibitor locks delay the shutdown.
func awaitInhibitors(n *node, machine *logind.Machine, want int) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%d inhibitors", want), func() error {
		if got := machine.Held(); got != want {
			return fmt.Errorf("%d inhibitor locks are held", got)
		}
		return nil
	})
}

// endedBy waits until the node has marked a pod Failed with the given reason.
func endedBy(n *node, name, reason, message, disruption string) {
	n.t.Helper()
	n.eventually(name+" has ended", func() error {
		pod := n.pod(name)
		if pod == nil {
			return errors.New("no such pod")
		}
		s := pod.Status
		if s.Phase != v1.PodFailed || s.Reason != reason || s.Message != message || hasDisruption(pod) != (disruption != "") {
			return fmt.Errorf("status: %+v", s)
		}
		if _, c := podutil.GetPodCondition(&s, v1.DisruptionTarget); c != nil && (c.Reason != v1.PodReasonTerminationByKubelet || c.Message != disruption) {
			return fmt.Errorf("condition: %+v", c)
		}
		return nil
	})
}

func hasDisruption(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool { return c.Type == v1.DisruptionTarget })
}

// finished returns when a pod's container terminated.
func finished(pod *v1.Pod) time.Time {
	if t := pod.Status.ContainerStatuses[0].State.Terminated; t != nil {
		return t.FinishedAt.Time
	}
	return time.Time{}
}
