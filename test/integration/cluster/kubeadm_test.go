//go:build full

package cluster

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const kubeadmPod = `apiVersion: v1
kind: Pod
metadata: {name: sliced, labels: {app: sliced}}
spec:
  nodeSelector: {kubernetes.io/hostname: n2}
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: ` + demoImage + `
    imagePullPolicy: Never
    args: [serve]
    resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
`

// installPackages gives a node the units of the upstream kubelet's and kubeadm's packages, which must not take effect,
// and the operator's flag for pod checkpoints.
func (c *cluster) installPackages(n *kubeadm.Node) {
	c.t.Helper()
	testkit.WriteFile(c.t, n.Path("/etc/units/kubelet.service"), "[Service]\nExecStart=/bin/false\n")
	testkit.WriteFile(c.t, n.Path("/etc/units/kubelet.service.d/10-kubeadm.conf"), "[Service]\nExecStart=\nExecStart=/bin/false\n")
	testkit.WriteFile(c.t, n.Path("/etc/default/kubelet"), "KUBELET_EXTRA_ARGS=--pod-checkpoint\n")
}

// kubeadmNode checks what depends on systemd and kubeadm: the cgroups, the unit's alias, a boot, and a reset.
func (c *cluster) kubeadmNode() {
	ctx, n := c.t.Context(), c.node("n2")
	await := func(what, want, script string) {
		c.t.Helper()
		c.await(what, func(ctx context.Context) (bool, error) {
			got, err := n.Run(ctx, "sh", "-c", script)
			return got == want, errors.Join(err, fmt.Errorf("%s prints %q, want %q", script, got, want))
		})
	}

	c.apply(kubeadmPod)
	pod := c.awaitPods("sliced", 1, nil)[0]
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[0].ContainerID, "containerd://")
	slice := "kubepods-burstable-pod" + strings.ReplaceAll(string(pod.UID), "-", "_") + ".slice"
	await("the container is in its pod's slice", slice, "systemctl show --value -p Slice cri-containerd-"+id+".scope")
	await("log shippers find its log", "/var/log/pods/default_sliced_"+string(pod.UID)+"/main/0.log", "readlink -e /var/log/containers/sliced_default_main-"+id+".log")
	c.eventually("its usage is reported", regexp.MustCompile(`container_memory_working_set_bytes\{.*pod="sliced"} [1-9]`).MatchString,
		"get", "--raw", "/api/v1/nodes/n2/proxy/metrics/resource")

	c.shell(n, "systemctl stop kubelet; test $(systemctl show --value -p ExecMainStatus kubelet) = 0; systemctl start kubelet")
	c.kubectl("patch", "pod", "sliced", "--subresource=resize", "-p", `{"spec":{"containers":[{"name":"main","resources":{"limits":{"memory":"96Mi"}}}]}}`)
	c.awaitPods("sliced", 1, func(p v1.Pod) bool {
		s := p.Status.ContainerStatuses[0]
		return strings.HasSuffix(s.ContainerID, id) && s.Resources != nil && s.Resources.Limits.Memory().String() == "96Mi"
	})

	// The whole machine crashes and boots with its network disconnected.
	c.must(c.Crash(ctx, n))
	await("the pod runs without the API server", "2", "systemctl list-dependencies --reverse --plain "+slice+" | grep -c cri-containerd")
	c.must(c.Connect(ctx, n))
	c.awaitPods("sliced", 1, func(p v1.Pod) bool { return p.UID == pod.UID && p.Status.ContainerStatuses[0].RestartCount == 1 })

	c.kubectl("delete", "pod", "sliced", "--timeout=4m")
	await("nothing of the pod is left", "", "systemctl list-units --no-legend --state=active "+slice+
		"; find /sys/fs/cgroup /var/log/containers -name "+slice+" -o -name 'sliced_*'")

	c.shell(n, "kubeadm reset --force")
	await("the agent is stopped and its directory is empty", "inactive", "systemctl is-active holdfast-kubelet; ls -A /var/lib/kubelet")
	c.kubectl("delete", "node", "n2")
	c.must(c.Join(ctx, n))
	c.apply(kubeadmPod)
	c.awaitPods("sliced", 1, nil)
}
