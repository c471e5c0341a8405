package conformance

import (
	"cmp"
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

// hostEnv is set in a process started by RunInHost.
const hostEnv = "HOLDFAST_CONFORMANCE_HOST"

// address is the node's address in its private network namespace.
const address = "198.18.0.1"

// joinedPods is the pod network of the joined node.
var joinedPods = netip.MustParsePrefix("10.100.0.0/24")

// hostSetup sets the host's address to $0 and its name to $1. Its uplink ends in an empty
// network namespace. The Summary API test expects a megabyte of traffic on it.
const hostSetup = `hostname $1; echo "$0 $1" >>/etc/hosts; mkdir /var/lib/manifests
ip netns add router
ip link add eth0 up type veth peer name cable netns router
ip -n router link set cable up; ip -n router address add 198.18.0.2/24 dev cable
ip address add $0/24 dev eth0; ip route add default via 198.18.0.2
busybox ping -qA -c 20 -s 60000 198.18.0.2`

// kubeletConfig matches the configuration of upstream's test runner. Anonymous access is
// safe because the host's network is isolated.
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

// unusedImages are pulled during the cleanup of the image garbage collection tests, but
// no listed test runs them. They are aliases of one empty, pinned image.
var unusedImages = []string{
	"docker.io/nfvpe/sriov-device-plugin:v3.1", "gcr.io/cadvisor/cadvisor:v0.47.2",
	etcdImage, "registry.k8s.io/node-problem-detector/node-problem-detector:v1.35.2",
	testImages + "busybox@sha256:a9155b13325b2abef48e71de77bb8ac015412a566829f621d06bfae5c699b1b9",
	testImages + "ipc-utils:1.4", testImages + "perl:5.26", testImages + "volume/nfs:1.6.0",
	testImages + "node-perf/npb-ep:1.6.0", testImages + "node-perf/npb-is:1.7.0", testImages + "node-perf/pytorch-wide-deep:1.0.0",
}

// InHost reports whether this process was started by RunInHost.
func InHost() bool { return os.Getenv(hostEnv) != "" }

// RunInHost boots a systemd host with the containerd in runtimeDir, runs argv in it,
// copies the kubelet's log to logFile, and removes the host.
func RunInHost(ctx context.Context, runtimeDir, logFile string, argv []string) (err error) {
	dir, err := os.MkdirTemp("", "holdfast-conformance-")
	if err != nil {
		return err
	}
	host := &systemdhost.Host{Dir: dir}
	defer func() { err = errors.Join(err, host.CutPower(ctx), os.RemoveAll(dir)) }()
	if err := host.InstallContainerd(runtimeDir, pauseImage, joinedPods); err != nil {
		return err
	}
	if err := host.Boot(ctx); err != nil {
		return err
	}
	if _, err := host.Run(ctx, "sh", "-ec", hostSetup, address, NodeName); err != nil {
		return err
	}
	cmd := host.Command(ctx, argv...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), hostEnv+"=1"), os.Stdout, os.Stderr
	err = cmd.Run()
	if log, readErr := os.ReadFile(host.Path("/var/log/kubelet-conformance.log")); readErr == nil {
		err = errors.Join(err, os.WriteFile(logFile, log, 0o644))
	}
	return err
}

// Joined is a node joined to a real control plane, with holdfast-kubelet as a systemd
// unit. It is for tests that assume the host's only kubelet: they stop and reconfigure
// it with systemctl while the API server stays up, and hard-code its paths, ports and
// cgroups. It works only in a process started by RunInHost.
type Joined struct {
	Bin    string // absolute path of the built binaries
	Dir    string // the tests' working directory, where they rewrite the kubelet's configuration
	Mirror string // URL of a registry that serves the test images
}

// Run starts a control plane and the node, with the images preloaded, and calls f.
func (j *Joined) Run(ctx context.Context, images []ociimage.Image, f func(Access) error) error {
	const tokens = "/var/lib/tokens.csv"
	token := rand.Text()
	if err := os.WriteFile(tokens, []byte(token+",conformance,1,system:masters\n"), 0o600); err != nil {
		return err
	}
	program := cmp.Or(os.Getenv("HOLDFAST_CONTROLPLANE"), filepath.Join(j.Bin, "tools", "controlplane"))
	plane, err := controlplane.New(controlplane.Config{
		Dir: "/var/lib/controlplane", Program: program, Address: address,
		Arguments: map[controlplane.Component][]string{
			// These match upstream's runner: the tests count a pod's volumes, replace the
			// kubelet's client CA, and stop the kubelet for longer than the default grace period.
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
	done := make(chan error, 1)
	go func() { done <- plane.Run(ctx) }()
	select {
	case err := <-done:
		return fmt.Errorf("start the control plane: %w", err)
	case <-plane.Ready():
	}
	if err = j.startNode(ctx, plane, images); err == nil {
		err = f(Access{Host: plane.URL(), Token: token, Endpoint: "unix:///run/containerd/containerd.sock"})
	}
	stop()
	if planeErr := <-done; !errors.Is(planeErr, context.Canceled) {
		err = errors.Join(err, planeErr)
	}
	return err
}

func (j *Joined) startNode(ctx context.Context, plane *controlplane.Cluster, images []ociimage.Image) error {
	kubeconfig, err := plane.Client("kubelet", "system:node:"+NodeName, "system:nodes")
	if err != nil {
		return err
	}
	mirror := registries.Mirror{Registry: "registry.k8s.io", Endpoints: []registries.Endpoint{{URL: j.Mirror}}}
	access, err := registries.Config{Mirrors: []registries.Mirror{mirror}}.Access()
	if err != nil {
		return err
	}
	config := filepath.Join(j.Dir, "kubelet-config")
	unit := fmt.Sprintf("[Service]\nExecStart=%s/holdfast-kubelet --kubeconfig=%s --config=%s --node-ip=%s --v=4\n", j.Bin, kubeconfig, config, address)
	if err := errors.Join(
		os.WriteFile(config, []byte(kubeletConfig), 0o644),
		// The tests search the active units for kubelet-*, even after the kubelet has exited.
		os.WriteFile("/etc/units/kubelet-conformance.service", []byte(unit+"RemainAfterExit=yes\n"), 0o644),
		access.WriteHosts("/etc/containerd/certs.d"),
		writeImages("/var/lib/images", images),
		writeImage("/var/lib/images/unused.tar", ociimage.Image{Refs: unusedImages[:1], Files: map[string]ociimage.File{"/tmp": directory(0o755)}}),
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
