//go:build full

package differential

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// upstreamKubelet is the binary that make builds from bench/upstreamkubelet.
const upstreamKubelet = "upstream-kubelet"

// confine runs the upstream kubelet in a mount namespace in which it cannot change the host: whatever
// its configuration, it sets sysctls and writes to /var. It also expects containerd and device plugins
// at their default paths. Only its mounts below its root directory reach the host. The arguments are
// a scratch directory, containerd's socket, the root directory and the command.
const confine = `set -e
dir=$1 socket=$2 root=$3
shift 3
for path in "$dir" /proc/sys /run /var/lib /var/log; do mount --make-slave "$(findmnt -fno TARGET -T "$path")"; done
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	cat /proc/sys/$name >"$dir/${name##*/}"
	mount --bind "$dir/${name##*/}" /proc/sys/$name
done
touch "$dir/socket"
mount --bind "$socket" "$dir/socket"
for path in /run /var/lib /var/log; do mount -t tmpfs tmpfs $path; done
mkdir -p /run/containerd /var/lib/kubelet/device-plugins "$root/device-plugins"
ln -s "$dir/socket" /run/containerd/containerd.sock
mount --bind "$root/device-plugins" /var/lib/kubelet/device-plugins
exec "$@"`

// An upstream is the upstream kubelet of a node, with the same directories and container runtime as
// the node's agent.
type upstream struct {
	t        *testing.T
	instance *instance.Instance
	log      string
	args     []string
	cmd      *exec.Cmd // nil unless it runs
}

// newUpstream stops the agent of n, which must have no pods, and prepares an upstream kubelet. Each edit
// changes its configuration.
func newUpstream(t *testing.T, n *joined.Node, edits ...func(*v1beta1.KubeletConfiguration)) *upstream {
	t.Helper()
	n.StopAgent()
	dir, root, address := n.Instance.Path("upstream"), n.Instance.Path("kubelet"), n.Instance.Gateway().String()
	testkit.Must(t, mounttree.Remove(root))
	testkit.Must(t, errors.Join(os.Mkdir(dir, 0o755), os.Mkdir(root, 0o755)))
	cert, key, err := n.Serving("upstream-"+n.Name, "system:node:"+n.Name, n.Name, address)
	testkit.Must(t, err)
	cfg := v1beta1.KubeletConfiguration{
		TypeMeta: metav1.TypeMeta{APIVersion: "kubelet.config.k8s.io/v1beta1", Kind: "KubeletConfiguration"},
		Address:  address, Port: freePort(t, address), HealthzPort: new(int32(0)), TLSCertFile: cert, TLSPrivateKeyFile: key,
		CgroupDriver: "cgroupfs", CgroupRoot: n.Instance.CgroupParent(), FailCgroupV1: new(false), FailSwapOn: new(false),
		OOMScoreAdj: new(int32(0)), MakeIPTablesUtilChains: new(false), ResolverConfig: new(""),
		StaticPodPath: n.ManifestDir(), PodLogsDir: n.Instance.Path("logs", "pods"), VolumePluginDir: filepath.Join(dir, "volume-plugins"),
		// The host's free space must not matter.
		EvictionHard: map[string]string{"nodefs.available": "0%"}, ImageGCHighThresholdPercent: new(int32(100)),
	}
	cfg.VolumeStatsAggPeriod.Duration = 5 * time.Second
	cfg.SyncFrequency.Duration = 10 * time.Second
	if n.Options.ReservedCPUs != "" {
		cfg.CPUManagerPolicy, cfg.ReservedSystemCPUs = "static", n.Options.ReservedCPUs
	}
	cfg.Authentication.X509.ClientCAFile = n.CAFile()
	for _, edit := range edits {
		edit(&cfg)
	}
	data, err := json.Marshal(cfg)
	testkit.Must(t, err)
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "config.json"), data, 0o600))
	testkit.Must(t, n.Admin.CoreV1().Nodes().Delete(t.Context(), n.Name, metav1.DeleteOptions{})) // the kubelet creates its own

	u := &upstream{t: t, instance: n.Instance, log: filepath.Join(dir, "kubelet.log"), args: []string{
		"--config=" + filepath.Join(dir, "config.json"), "--kubeconfig=" + n.NodeKubeconfig(n.Name), "--hostname-override=" + n.Name,
		"--root-dir=" + root, "--cert-dir=" + filepath.Join(dir, "pki"), "--node-ip=" + address,
	}}
	t.Cleanup(func() {
		u.stop()
		if t.Failed() {
			text, err := os.ReadFile(u.log)
			t.Logf("end of the upstream kubelet's log (%v):\n%s", err, text[max(0, len(text)-(16<<10)):])
		}
	})
	u.prepareHost()
	return u
}

// prepareHost creates what the kubelet needs and a reboot removes: its cgroup root, and a shared mount on its root
// directory. Nothing may be mounted below that directory yet.
func (u *upstream) prepareHost() {
	u.t.Helper()
	root := u.instance.Path("kubelet")
	testkit.Must(u.t, unix.Mount(root, root, "", unix.MS_BIND, ""))
	testkit.Must(u.t, unix.Mount("", root, "", unix.MS_SHARED, ""))
	createCgroup(u.t, u.instance.CgroupParent())
}

// start starts the kubelet. It does not wait for readiness.
func (u *upstream) start() {
	u.t.Helper()
	log, err := os.OpenFile(u.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	testkit.Must(u.t, err)
	defer log.Close()
	u.cmd = exec.Command("unshare", append([]string{
		"--mount", "--propagation=unchanged", "sh", "-c", confine, "sh",
		u.instance.Path("upstream"), u.instance.Run("containerd.sock"), u.instance.Path("kubelet"), upstreamKubelet,
	}, u.args...)...)
	u.cmd.Stdout, u.cmd.Stderr = log, log
	testkit.StartChild(u.t, u.cmd)
}

// stop stops the kubelet if it runs. Its pods keep running.
func (u *upstream) stop() {
	if u.cmd != nil {
		_, _ = u.cmd.Process.Signal(syscall.SIGTERM), u.cmd.Wait() // the errors only report the signal
		u.cmd = nil
	}
}

// keepMountNamespace keeps the running kubelet's mount namespace until the test ends, as the host's outlives a
// kubelet. Otherwise the kernel would report "/" as the backing file of the kubelet's loop devices once it has stopped.
func (u *upstream) keepMountNamespace() {
	u.t.Helper()
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", u.cmd.Process.Pid))
	testkit.Must(u.t, err)
	u.t.Cleanup(func() { testkit.Must(u.t, namespace.Close()) })
}

// startUpstream replaces the agent of n by the upstream kubelet, and waits until the node is ready.
func startUpstream(t *testing.T, n *joined.Node, edits ...func(*v1beta1.KubeletConfiguration)) *upstream {
	t.Helper()
	u := newUpstream(t, n, edits...)
	u.start()
	awaitReady(n)
	return u
}

// awaitReady waits until a kubelet has reported that the node is ready.
func awaitReady(n *joined.Node) {
	n.Eventually("the node is ready", func(ctx context.Context) (bool, error) {
		node, err := n.Admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		for _, c := range node.Status.Conditions {
			if c.Type == v1.NodeReady && c.Status == v1.ConditionTrue {
				return true, nil
			}
		}
		return false, fmt.Errorf("conditions %v", node.Status.Conditions)
	})
}

// createCgroup creates a top-level cgroup with every controller, as upstream requires of its cgroup root.
func createCgroup(t *testing.T, group string) {
	t.Helper()
	const top = "/sys/fs/cgroup"
	if available, err := os.ReadFile(filepath.Join(top, "cgroup.controllers")); err == nil { // cgroup v2
		testkit.Must(t, os.MkdirAll(filepath.Join(top, group), 0o755))
		// systemd enables only the controllers that its units use, often not cpuset and hugetlb. It cannot disable
		// one again that a child has enabled too.
		for _, name := range []string{"cpu", "cpuset", "hugetlb", "memory", "pids"} {
			if !slices.Contains(strings.Fields(string(available)), name) {
				continue
			}
			for _, dir := range []string{top, filepath.Join(top, group)} {
				testkit.Must(t, os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+name), 0o600))
			}
		}
		return
	}

	hierarchies, err := filepath.Glob(top + "/*/cgroup.procs")
	testkit.Must(t, err)
	for _, procs := range hierarchies {
		dir := filepath.Dir(procs)
		testkit.Must(t, os.MkdirAll(filepath.Join(dir, group), 0o755))
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // a v1 cpuset starts empty
			if data, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
				testkit.Must(t, os.WriteFile(filepath.Join(dir, group, name), data, 0o600))
			}
		}
	}
}

func freePort(t *testing.T, address string) int32 {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(address, "0"))
	testkit.Must(t, err)
	defer func() { testkit.Must(t, l.Close()) }()
	return int32(l.Addr().(*net.TCPAddr).Port)
}
