package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/testenv"
	"github.com/holdfast-dev/holdfast/test/systemdhost"
)

const kubeadmPod = `apiVersion: v1
kind: Pod
metadata: {name: sliced, labels: {app: sliced}}
spec:
  nodeSelector: {kubernetes.io/hostname: n3}
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: ` + demoImage + `
    imagePullPolicy: Never
    args: [serve]
    resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
`

// kubeadmHost returns a host that is off and has what "kubeadm join" leaves, with our
// unit in the place of the kubelet's.
func (c *cluster) kubeadmHost() *systemdhost.Host {
	c.t.Helper()
	testenv.Need(c.t, systemdhost.Systemd)
	netns, _, pods := c.network.join(c.t)
	host := &systemdhost.Host{Dir: c.t.TempDir(), NetNS: netns}
	c.t.Cleanup(func() {
		if err := host.CutPower(c.t.Context()); err != nil || c.t.Failed() {
			c.t.Errorf("the host's end: %v\n%s", err, host.Logs())
		}
	})
	read := func(file string) string {
		text, err := os.ReadFile(file)
		c.must(err)
		return string(text)
	}
	c.must(errors.Join(
		host.InstallContainerd(testenv.RuntimeDir(c.t), runtimehost.PauseImage, pods),
		host.Enable("holdfast-kubelet.service", strings.Replace(read("../../deploy/systemd/holdfast-kubelet.service"), "/usr/bin/holdfast-kubelet", kubeletBin, 1)),
		host.Write("/etc/kubernetes/pki/ca.crt", string(c.CA())),
		host.Write("/etc/kubernetes/bootstrap-kubelet.conf", read(c.BootstrapKubeconfig())),
		host.Write("/var/lib/kubelet/config.yaml", read("../../internal/kubeletconfig/testdata/kubeadm.yaml")),
		host.Write("/var/lib/kubelet/kubeadm-flags.env", "KUBELET_KUBEADM_ARGS=--hostname-override=n3\n"),
		// A machine that tests may have cgroup v1, a full disk and no systemd-resolved.
		host.Write("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--pod-checkpoint --fail-cgroupv1=false --resolv-conf= "+
			"--eviction-hard=memory.available<20Mi --image-gc-high-threshold=100\n"),
	))
	return host
}

// kubeadmNode has a third machine join as kubeadm sets one up: systemd runs the agent and
// makes the cgroups, and all that the node has is a bootstrap token.
func (c *cluster) kubeadmNode() {
	ctx, host := c.t.Context(), c.kubeadmHost()
	ctr := filepath.Join(testenv.RuntimeDir(c.t), "ctr")
	c.must(host.Boot(ctx))
	for _, name := range []string{"pause", "demo"} {
		var archive bytes.Buffer
		c.must(runtimehost.ExportImage(&archive, testenv.RuntimeDir(c.t), name))
		cmd := host.Command(ctx, ctr, "--namespace=k8s.io", "images", "import", "-")
		cmd.Stdin, cmd.Stderr = &archive, c.t.Output()
		c.must(cmd.Run())
	}
	await := func(what, want, script string) {
		c.t.Helper()
		c.Eventually(what, func(ctx context.Context) (bool, error) {
			got, err := host.Run(ctx, "sh", "-c", script)
			return got == want, errors.Join(err, fmt.Errorf("%s prints %q, want %q", script, got, want))
		})
	}

	c.apply(kubeadmPod)
	pod := c.awaitPods("sliced", 1, nil)[0]
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[0].ContainerID, "containerd://")
	slice := "kubepods-burstable-pod" + strings.ReplaceAll(string(pod.UID), "-", "_") + ".slice"
	await("the container is in its pod's slice", slice, "systemctl show --value -p Slice cri-containerd-"+id+".scope")
	await("log shippers find its log", "/var/log/pods/default_sliced_"+string(pod.UID)+"/main/0.log", "readlink -e /var/log/containers/sliced_default_main-"+id+".log")
	c.eventually("its use is measured", regexp.MustCompile(`container_memory_working_set_bytes\{.*pod="sliced"} [1-9]`).MatchString,
		"get", "--raw", "/api/v1/nodes/n3/proxy/metrics/resource")

	_, err := host.Run(ctx, "systemctl", "restart", "holdfast-kubelet")
	c.must(err)
	c.kubectl("patch", "pod", "sliced", "--subresource=resize", "-p", `{"spec":{"containers":[{"name":"main","resources":{"limits":{"memory":"96Mi"}}}]}}`)
	c.awaitPods("sliced", 1, func(p v1.Pod) bool {
		s := p.Status.ContainerStatuses[0]
		return strings.HasSuffix(s.ContainerID, id) && s.Resources != nil && s.Resources.Limits.Memory().String() == "96Mi"
	})

	// The whole machine dies, and boots with its cable pulled.
	c.must(host.CutPower(ctx))
	c.network.set(c.t, host.NetNS, "down")
	c.must(host.Boot(ctx))
	await("the pod runs without the API server", "2", "systemctl list-dependencies --reverse --plain "+slice+" | grep -c cri-containerd")
	c.network.set(c.t, host.NetNS, "up")
	c.awaitPods("sliced", 1, func(p v1.Pod) bool { return p.UID == pod.UID && p.Status.ContainerStatuses[0].RestartCount == 1 })

	c.kubectl("delete", "pod", "sliced", "--timeout=4m")
	await("nothing of the pod is left", "", "systemctl list-units --no-legend --state=active "+slice+
		"; find /sys/fs/cgroup /var/log/containers -name "+slice+" -o -name 'sliced_*'")
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
