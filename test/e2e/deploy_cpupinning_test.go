//go:build full

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"
	"k8s.io/utils/cpuset"
)

// TestCPUPinning takes running pods from the policy none to static and back.
func TestCPUPinning(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	n := host.startNode(t)
	n.importBusybox()
	n.busyboxPod("shared", "sleep 1000", "", "")
	shared := containers(n.running("shared"))
	all, err := cpuset.Parse(cpusOf(n, "shared"))
	if err != nil || all.Size() < 2 {
		t.Fatalf("pods run on the CPUs %s, want at least two: %v", all, err)
	}
	exclusive := cpuset.New(all.List()[1])
	rest := all.Difference(exclusive)
	restart := func(policy string) {
		n.stopAgent()
		n.flags = configFlags(t, fmt.Sprintf("kubelet: {cpuManagerPolicy: %s, reservedSystemCPUs: %q, resolvConf: %s}", policy, rest, host.resolvConf))
		n.up()
	}

	restart("static")
	n.busyboxPod("pinned", "sleep 1000", "    resources: {limits: {cpu: 1, memory: 64Mi}}\n", "")
	pinned := containers(n.running("pinned"))
	waitForCPUs(n, "pinned", exclusive, false)
	waitForCPUs(n, "shared", rest, false)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := n.podResources().Get(ctx, &podresourcesv1.GetPodResourcesRequest{PodNamespace: "default", PodName: "pinned"})
	if err != nil {
		t.Fatal(err)
	}
	if ids := got.GetPodResources().GetContainers()[0].GetCpuIds(); len(ids) != 1 || !exclusive.Contains(int(ids[0])) {
		t.Errorf("the pod resources API lists the CPUs %v, want %s", ids, exclusive)
	}

	n.resize("pinned", "500m", "64Mi")
	n.eventually("the resize is infeasible", func() error {
		if c := resizeCondition(n.pod("pinned"), v1.PodResizePending); c == nil || c.Reason != v1.PodReasonInfeasible {
			return fmt.Errorf("got the condition %v", c)
		}
		return nil
	})
	n.resize("pinned", "1", "96Mi")
	n.resized("pinned", "1", "96Mi")
	waitForCPUs(n, "pinned", exclusive, false)

	restart("none")
	waitForCPUs(n, "pinned", all, true)
	waitForCPUs(n, "shared", all, false)

	restart("static")
	waitForCPUs(n, "pinned", exclusive, false)
	waitForCPUs(n, "shared", rest, false)
	if got, want := containers(n.running("pinned"))+containers(n.running("shared")), pinned+shared; got != want {
		t.Errorf("got the containers %s, want %s", got, want)
	}
	n.kubectl("delete", "pod", "pinned", "--now")
	waitForCPUs(n, "shared", all, false)
}

// cpusOf returns the CPUs on which a pod's first process may run.
func cpusOf(n *node, pod string) string {
	n.t.Helper()
	_, rest, _ := strings.Cut(n.kubectl("exec", pod, "--", "sh", "-c", "cat /proc/1/status"), "Cpus_allowed_list:")
	list, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(list)
}

// waitForCPUs waits until a pod's container runs on cpus, with or without a CFS quota.
func waitForCPUs(n *node, pod string, cpus cpuset.CPUSet, throttled bool) {
	n.t.Helper()
	n.eventually("the CPUs of "+pod, func() error {
		quota, err := n.tryKubectl("", "exec", pod, "--", "sh", "-c", "cd /sys/fs/cgroup; cat cpu.max 2>/dev/null || cat cpu/cpu.cfs_quota_us")
		if err != nil {
			return err
		}
		unlimited := strings.HasPrefix(quota, "max") || strings.HasPrefix(quota, "-1")
		if got := cpusOf(n, pod); got != cpus.String() || unlimited == throttled {
			return fmt.Errorf("got %s with the quota %q, want %s, throttled: %t", got, quota, cpus, throttled)
		}
		return nil
	})
}
