//go:build full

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
	"github.com/holdfast-dev/holdfast/internal/version"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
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

// kubeadmHost returns a powered-off host with Holdfast's unit installed alongside stand-ins for the
// upstream kubelet and kubeadm packages.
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
	install := func(name string) error {
		text, err := os.ReadFile("../../../deploy/systemd/" + name)
		c.must(err)
		return host.Write("/etc/units/"+name, strings.Replace(string(text), "/usr/bin/holdfast-kubelet", kubeletBin, 1))
	}
	c.must(errors.Join(
		host.InstallContainerd(testenv.RuntimeDir(c.t), runtimehost.PauseImage, pods),
		install("holdfast-kubelet.service"),
		install("holdfast-kubelet.service.d/20-holdfast.conf"),
		os.Symlink(kubeletBin, filepath.Join(host.Dir, "kubelet")),
		host.Write("/etc/units/kubelet.service", "[Service]\nExecStart=/bin/false\n"),
		host.Write("/etc/units/kubelet.service.d/10-kubeadm.conf", "[Service]\nExecStart=\nExecStart=/bin/false\n"),
		host.Write("/etc/kubeadm.yaml", "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: "+version.Kubernetes),
		// A test host may have cgroup v1, a full disk and no systemd-resolved.
		host.Write("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--pod-checkpoint --fail-cgroupv1=false --resolv-conf= "+
			"--eviction-hard=memory.available<20Mi --image-gc-high-threshold=100\n"),
	))
	return host
}

// shell runs a script, which must succeed, on a host from kubeadmHost. kubeadm must run nowhere
// else, because it modifies the host.
func (c *cluster) shell(host *systemdhost.Host, script string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), commandTimeout)
	defer cancel()
	path := host.Dir + ":" + filepath.Dir(kubeadmBin) + ":" + os.Getenv("PATH")
	_, err := host.Run(ctx, "env", "-i", "PATH="+path, "ADMIN="+c.Kubeconfig(), "sh", "-ec", script)
	c.must(err)
}

// kubeadmCluster creates the objects that "kubeadm init" leaves in a control plane.
const kubeadmCluster = `kubeadm init phase upload-config all --config /etc/kubeadm.yaml --kubeconfig "$ADMIN"
kubeadm init phase bootstrap-token --config /etc/kubeadm.yaml --kubeconfig "$ADMIN"
kubeadm token create --print-join-command --kubeconfig "$ADMIN" >/etc/join`

// kubeadmJoin joins regardless of the host's kernel and cgroups.
const kubeadmJoin = `echo 1 >/proc/sys/net/ipv4/ip_forward
$(cat /etc/join) --node-name n3 --ignore-preflight-errors SystemVerification`

// kubeadmNode joins a third machine with the real kubeadm: systemd runs the agent and creates the
// cgroups, and the node's only credential is a bootstrap token.
func (c *cluster) kubeadmNode() {
	ctx, host := c.t.Context(), c.kubeadmHost()
	ctr := filepath.Join(testenv.RuntimeDir(c.t), "ctr")
	c.must(host.Boot(ctx))
	c.shell(host, kubeadmCluster)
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

	c.shell(host, "systemctl enable --now holdfast-kubelet")
	c.shell(host, kubeadmJoin)
	c.apply(kubeadmPod)
	pod := c.awaitPods("sliced", 1, nil)[0]
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[0].ContainerID, "containerd://")
	slice := "kubepods-burstable-pod" + strings.ReplaceAll(string(pod.UID), "-", "_") + ".slice"
	await("the container is in its pod's slice", slice, "systemctl show --value -p Slice cri-containerd-"+id+".scope")
	await("log shippers find its log", "/var/log/pods/default_sliced_"+string(pod.UID)+"/main/0.log", "readlink -e /var/log/containers/sliced_default_main-"+id+".log")
	c.eventually("its usage is reported", regexp.MustCompile(`container_memory_working_set_bytes\{.*pod="sliced"} [1-9]`).MatchString,
		"get", "--raw", "/api/v1/nodes/n3/proxy/metrics/resource")

	c.shell(host, "systemctl restart kubelet")
	c.kubectl("patch", "pod", "sliced", "--subresource=resize", "-p", `{"spec":{"containers":[{"name":"main","resources":{"limits":{"memory":"96Mi"}}}]}}`)
	c.awaitPods("sliced", 1, func(p v1.Pod) bool {
		s := p.Status.ContainerStatuses[0]
		return strings.HasSuffix(s.ContainerID, id) && s.Resources != nil && s.Resources.Limits.Memory().String() == "96Mi"
	})

	// The whole machine crashes and boots with its network disconnected.
	c.must(host.CutPower(ctx))
	c.network.set(c.t, host.NetNS, "down")
	c.must(host.Boot(ctx))
	await("the pod runs without the API server", "2", "systemctl list-dependencies --reverse --plain "+slice+" | grep -c cri-containerd")
	c.network.set(c.t, host.NetNS, "up")
	c.awaitPods("sliced", 1, func(p v1.Pod) bool { return p.UID == pod.UID && p.Status.ContainerStatuses[0].RestartCount == 1 })

	c.kubectl("delete", "pod", "sliced", "--timeout=4m")
	await("nothing of the pod is left", "", "systemctl list-units --no-legend --state=active "+slice+
		"; find /sys/fs/cgroup /var/log/containers -name "+slice+" -o -name 'sliced_*'")

	c.shell(host, "kubeadm reset --force")
	await("the agent is stopped and its directory is empty", "inactive", "systemctl is-active holdfast-kubelet; ls -A /var/lib/kubelet")
	c.kubectl("delete", "node", "n3")
	c.shell(host, kubeadmJoin)
	c.apply(kubeadmPod)
	c.awaitPods("sliced", 1, nil)
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
