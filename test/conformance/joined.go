package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// Some of upstream's tests take the kubelet for the only one of a machine with
// systemd: they stop and reconfigure it with systemctl while the API stays, and know its
// paths, ports and cgroups. They get just that: holdfast-kubelet as a unit in a
// systemdhost.Host, joined to a real control plane.

// hostEnv is set for a process that InHost started.
const hostEnv = "HOLDFAST_CONFORMANCE_HOST"

// address is the host's, in its own network namespace.
const address = "198.18.0.1"

// setUp gives the host its address, $0, and its name, $1. Its cable ends in an empty
// network namespace; the Summary's test wants a megabyte to have gone over it.
const setUp = `hostname $1; echo "$0 $1" >>/etc/hosts; mkdir /var/lib/manifests
ip netns add router
ip link add eth0 up type veth peer name cable netns router
ip -n router link set cable up; ip -n router address add 198.18.0.2/24 dev cable
ip address add $0/24 dev eth0; ip route add default via 198.18.0.2
busybox ping -qA -c 20 -s 60000 198.18.0.2`

// kubeletConfig is as upstream's own runner sets a kubelet up. It lets anybody in,
// which is nobody: the host's network leads nowhere.
const kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
readOnlyPort: 10255
cgroupDriver: systemd
cgroupRoot: /
failCgroupV1: false
staticPodPath: /var/lib/manifests
volumeStatsAggPeriod: 10s
serializeImagePulls: false
evictionHard: {memory.available: 250Mi}
kubeReserved: {cpu: 100m, memory: 100Mi}
`

// unusedImages are pulled when a test of image garbage collection tidies up, and run by
// no test of the table. They become names of one empty image, which is pinned.
var unusedImages = []string{
	"docker.io/nfvpe/sriov-device-plugin:v3.1", "gcr.io/cadvisor/cadvisor:v0.47.2",
	"registry.k8s.io/etcd:3.7.0-0", "registry.k8s.io/node-problem-detector/node-problem-detector:v1.35.2",
	upstreams + "busybox@sha256:a9155b13325b2abef48e71de77bb8ac015412a566829f621d06bfae5c699b1b9",
	upstreams + "ipc-utils:1.4", upstreams + "perl:5.26", upstreams + "volume/nfs:1.6.0",
	upstreams + "node-perf/npb-ep:1.6.0", upstreams + "node-perf/npb-is:1.7.0", upstreams + "node-perf/pytorch-wide-deep:1.0.0",
}

// Inside reports whether this process was started by InHost.
func Inside() bool { return os.Getenv(hostEnv) != "" }

// InHost boots a host with the containerd of runtimeDir, runs argv in it to its end,
// and removes it, after its kubelet's log was copied to logFile.
func InHost(ctx context.Context, runtimeDir, logFile string, argv []string) (err error) {
	dir, err := os.MkdirTemp("", "holdfast-conformance-")
	if err != nil {
		return err
	}
	host := &systemdhost.Host{Dir: dir}
	defer func() { err = errors.Join(err, host.CutPower(ctx), os.RemoveAll(dir)) }()
	if err := host.InstallContainerd(runtimeDir, pauseImage, netip.MustParsePrefix("10.100.0.0/24")); err != nil {
		return err
	}
	if err := host.Boot(ctx); err != nil {
		return err
	}
	if _, err := host.Run(ctx, "sh", "-ec", setUp, address, nodeName); err != nil {
		return err
	}
	cmd := host.Command(ctx, argv...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), hostEnv+"=1"), os.Stdout, os.Stderr
	err = cmd.Run()
	if log, errRead := os.ReadFile(host.Path("/var/log/kubelet-conformance.log")); errRead == nil {
		err = errors.Join(err, os.WriteFile(logFile, log, 0o644))
	}
	return err
}

// A Joined is a node of a cluster for upstream's tests. It is for a process that is Inside.
type Joined struct {
	Bin    string // the folder of what was built, absolute
	Dir    string // the tests' working folder, where they rewrite the kubelet's file
	Mirror string // the URL of a registry that has upstream's images
}

// Run starts a control plane and the node, with the images, and calls then.
func (j *Joined) Run(ctx context.Context, images []ociimage.Image, then func(Access) error) error {
	const tokens = "/var/lib/tokens.csv"
	token := rand.Text()
	if err := os.WriteFile(tokens, []byte(token+",conformance,1,system:masters\n"), 0o600); err != nil {
		return err
	}
	plane, err := controlplane.New(controlplane.Config{
		Dir: "/var/lib/controlplane", Program: filepath.Join(j.Bin, "tools", "controlplane"), Address: address,
		Arguments: map[controlplane.Component][]string{
			// As upstream's runner has it: the tests count a pod's volumes, replace the
			// kubelet's client CA, and stop it for longer than a cluster would bear.
			controlplane.APIServer: {
				"--token-auth-file=" + tokens, "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
				"--kubelet-client-certificate=", "--kubelet-client-key=",
			},
			controlplane.ControllerManager: {"--node-monitor-grace-period=1h"},
		},
	})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- plane.Run(ctx) }()
	select {
	case err := <-ended:
		return fmt.Errorf("start the control plane: %w", err)
	case <-plane.Ready():
	}
	if err = j.startNode(ctx, plane, images); err == nil {
		err = then(Access{Host: plane.URL(), Token: token, Endpoint: "unix:///run/containerd/containerd.sock"})
	}
	stop()
	if errPlane := <-ended; !errors.Is(errPlane, context.Canceled) {
		err = errors.Join(err, errPlane)
	}
	return err
}

func (j *Joined) startNode(ctx context.Context, plane *controlplane.Cluster, images []ociimage.Image) error {
	kubeconfig, err := plane.Client("kubelet", "system:node:"+nodeName, "system:nodes")
	if err != nil {
		return err
	}
	config := filepath.Join(j.Dir, "kubelet-config")
	unit := fmt.Sprintf("[Service]\nExecStart=%s/holdfast-kubelet --kubeconfig=%s --config=%s --node-ip=%s --v=4\n", j.Bin, kubeconfig, config, address)
	if err := errors.Join(
		os.WriteFile(config, []byte(kubeletConfig), 0o644),
		// The tests look for a unit kubelet-…, and for one that has stopped among the active ones.
		os.WriteFile("/etc/units/kubelet-conformance.service", []byte(unit+"RemainAfterExit=yes\n"), 0o644),
		registries.WriteHosts("/etc/containerd/certs.d", []registries.Mirror{{Registry: "registry.k8s.io", Endpoints: []registries.Endpoint{{URL: j.Mirror}}}}),
		writeImages("/var/lib/images", images),
		writeImage("/var/lib/images/unused.tar", ociimage.Image{Refs: unusedImages[:1], Files: map[string]ociimage.File{"/tmp": folder(0o755)}}),
	); err != nil {
		return err
	}
	const script = `for image in /var/lib/images/*; do "$0" --namespace=k8s.io images import $image; done
"$0" --namespace=k8s.io images label "$1" io.cri-containerd.pinned=pinned
"$0" --namespace=k8s.io images tag --local "$@"
systemctl start kubelet-conformance`
	args := append([]string{"-ec", script, filepath.Join(j.Bin, "runtime", "ctr")}, unusedImages...)
	if out, err := exec.CommandContext(ctx, "sh", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("start the node: %w: %s", err, out)
	}
	return nil
}
