//go:build full

package differential

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// upstreamKubelet is the binary that make builds from bench/upstreamkubelet.
const upstreamKubelet = "upstream-kubelet"

// confine runs a command in a mount namespace in which the upstream kubelet cannot change the host:
// whatever its configuration, it sets sysctls and writes to /var. cAdvisor also expects containerd
// at the default path. The arguments are a scratch directory, containerd's socket and the command.
const confine = `set -e
dir=$1 socket=$2
shift 2
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	cat /proc/sys/$name >"$dir/${name##*/}"
	mount --bind "$dir/${name##*/}" /proc/sys/$name
done
touch "$dir/socket"
mount --bind "$socket" "$dir/socket"
for path in /run /var/lib /var/log; do mount -t tmpfs tmpfs $path; done
mkdir /run/containerd
ln -s "$dir/socket" /run/containerd/containerd.sock
exec "$@"`

// startUpstream replaces the agent of n by the upstream kubelet, on the same container runtime. The
// kubelet's mounts do not reach containers.
func startUpstream(t *testing.T, n *joined.Node) {
	t.Helper()
	n.StopAgent()
	dir, address := n.Instance.Path("upstream"), n.Instance.Gateway().String()
	must(t, os.Mkdir(dir, 0o755))
	createCgroup(t, n.Instance.CgroupParent())
	cert, key, err := n.Serving("upstream-"+n.Name, "system:node:"+n.Name, n.Name, address)
	must(t, err)
	cfg := v1beta1.KubeletConfiguration{
		TypeMeta: metav1.TypeMeta{APIVersion: "kubelet.config.k8s.io/v1beta1", Kind: "KubeletConfiguration"},
		Address:  address, Port: freePort(t, address), HealthzPort: new(int32(0)), TLSCertFile: cert, TLSPrivateKeyFile: key,
		CgroupDriver: "cgroupfs", CgroupRoot: n.Instance.CgroupParent(), FailCgroupV1: new(false), FailSwapOn: new(false),
		OOMScoreAdj: new(int32(0)), MakeIPTablesUtilChains: new(false), ResolverConfig: new(""),
		PodLogsDir: filepath.Join(dir, "logs"), VolumePluginDir: filepath.Join(dir, "volume-plugins"),
		// The host's free space must not matter.
		EvictionHard: map[string]string{"nodefs.available": "0%"}, ImageGCHighThresholdPercent: new(int32(100)),
	}
	cfg.VolumeStatsAggPeriod.Duration = 5 * time.Second
	cfg.Authentication.X509.ClientCAFile = n.CAFile()
	data, err := json.Marshal(cfg)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "config.json"), data, 0o600))
	must(t, n.Admin.CoreV1().Nodes().Delete(t.Context(), n.Name, metav1.DeleteOptions{})) // the kubelet creates its own

	log, err := os.Create(filepath.Join(dir, "kubelet.log"))
	must(t, err)
	defer log.Close()
	cmd := exec.Command("unshare", "--mount", "--propagation=slave", "sh", "-c", confine, "sh", dir, n.Instance.Run("containerd.sock"),
		upstreamKubelet, "--config="+filepath.Join(dir, "config.json"), "--kubeconfig="+n.NodeKubeconfig(n.Name), "--hostname-override="+n.Name,
		"--root-dir="+filepath.Join(dir, "root"), "--cert-dir="+filepath.Join(dir, "pki"), "--node-ip="+address)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_, _ = cmd.Process.Kill(), cmd.Wait() // the errors only report the kill
		if t.Failed() {
			text, err := os.ReadFile(log.Name())
			t.Logf("end of the upstream kubelet's log (%v):\n%s", err, text[max(0, len(text)-(8<<10)):])
		}
	})
	n.Eventually("the upstream kubelet is ready", func(ctx context.Context) (bool, error) {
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

// createCgroup creates a cgroup in every hierarchy, as upstream requires of its cgroup root.
func createCgroup(t *testing.T, group string) {
	t.Helper()
	hierarchies := []string{"/sys/fs/cgroup/cgroup.procs"}
	if _, err := os.Stat(hierarchies[0]); errors.Is(err, fs.ErrNotExist) { // cgroup v1
		hierarchies, err = filepath.Glob("/sys/fs/cgroup/*/cgroup.procs")
		must(t, err)
	}
	for _, h := range hierarchies {
		top := filepath.Dir(h)
		must(t, os.MkdirAll(filepath.Join(top, group), 0o755))
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // a v1 cpuset starts empty
			if data, err := os.ReadFile(filepath.Join(top, name)); err == nil {
				must(t, os.WriteFile(filepath.Join(top, group, name), data, 0o600))
			}
		}
	}
}

func freePort(t *testing.T, address string) int32 {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(address, "0"))
	must(t, err)
	defer func() { must(t, l.Close()) }()
	return int32(l.Addr().(*net.TCPAddr).Port)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
