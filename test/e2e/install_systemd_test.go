//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestUnderTheUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(*systemdhost.Host) error { return nil })
	h.must("systemctl enable --now holdfast")
	container := h.container()
	const mainPID = "systemctl show --value -p MainPID holdfast"
	for _, restart := range []string{"systemctl restart holdfast", "holdfast restart"} {
		old := h.must(mainPID)
		h.must(restart)
		if got := h.must(mainPID); got == old || got != h.must("cat /var/lib/holdfast/up.lock") {
			t.Errorf("%s: the unit runs process %s, before %s", restart, got, old)
		}
		if got := h.container(); got != container {
			t.Errorf("%s: the container is process %s, want %s", restart, got, container)
		}
	}
	h.must("holdfast down")
	h.isDown()

	// A restart rejects what it can foresee. The unit retries any other start that fails: a restart
	// reports that, and down ends it.
	h.must("systemctl start holdfast")
	h.container()
	old := h.must(mainPID)
	for args, want := range map[string]string{"--config=/none": "/none", "--confg=/none": "--confg", "--pod-cidr 10.213.0.0/24": "holdfast down"} {
		out, err := h.sh("echo HOLDFAST_ARGS=" + args + " >/etc/default/holdfast; holdfast restart")
		if err == nil || containsAll(out, "was not restarted", want) != nil || h.must(mainPID) != old {
			t.Errorf("restart with %s: %v: %s", args, err, out)
		}
	}
	if out, err := h.sh("echo HOLDFAST_RUNTIME_DIR=/none >/etc/default/holdfast; holdfast restart"); err == nil || containsAll(out, "journalctl", "Pods keep running") != nil {
		t.Errorf("restart without a runtime: %v: %s", err, out)
	}
	if out, err := h.sh("holdfast up --detach"); err == nil || !strings.Contains(out, "holdfast.service") {
		t.Errorf("up beside the unit: %v: %s", err, out)
	}
	h.must("holdfast down")
	h.isDown()

	h.must("rm /etc/default/holdfast; systemctl start holdfast; holdfast uninstall --yes")
	h.isDown()
	if out, _ := h.sh("systemctl is-enabled holdfast"); out != "disabled" {
		t.Errorf("after uninstall the unit is %s", out)
	}
}

// down lets a pod use a grace period that exceeds the unit's stop timeout.
func TestDownOutlastsStopTimeout(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		pod := demoPod("web", "sleep, forever", "    lifecycle: {preStop: {sleep: {seconds: 25}}}\n")
		return errors.Join(
			h.Write("/etc/units/holdfast.service.d/stop.conf", "[Service]\nTimeoutStopSec=20\n"),
			h.Write("/var/lib/holdfast/manifests/web.yaml", strings.Replace(pod, "GracePeriodSeconds: 2", "GracePeriodSeconds: 26", 1)),
		)
	})
	h.must("systemctl start holdfast")
	h.container()
	h.must("holdfast down")
	h.isDown()
}

// distributionContainerd configures containerd 1.x, which does not report its cgroup driver.
const distributionContainerd = `version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  restrict_oom_score_adj = true
  sandbox_image = "holdfast.local/pause:1"
  cni.bin_dir = %q
  containerd.runtimes.runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
`

func TestExternalRuntimeWithSystemdCgroups(t *testing.T) {
	t.Parallel()
	runtimeDir := filepath.Dir(ctrBin)
	install := func(h *systemdhost.Host) error {
		return h.InstallContainerd(runtimeDir, "holdfast.local/pause:1", netip.MustParsePrefix("10.88.0.0/24"))
	}
	t.Run("bundled containerd without an uplink", func(t *testing.T) { testSystemdCgroups(t, "127.0.0.1", install) })
	t.Run("distribution's containerd", func(t *testing.T) {
		testenv.Need(t, "containerd", "runc")
		testSystemdCgroups(t, "192.0.2.2", func(h *systemdhost.Host) error {
			return errors.Join(
				install(h),
				h.Write("/etc/containerd/config.toml", fmt.Sprintf(distributionContainerd, filepath.Join(runtimeDir, "cni"))),
				h.Write("/etc/units/containerd.service", "[Service]\nType=notify\nExecStart=containerd --log-level=warn\nDelegate=yes\nKillMode=process\n"),
			)
		})
	})
}

func testSystemdCgroups(t *testing.T, nodeAddress string, installRuntime func(*systemdhost.Host) error) {
	h := bootHost(t, "--container-runtime-endpoint unix:///run/containerd/containerd.sock", installRuntime)
	if !netip.MustParseAddr(nodeAddress).IsLoopback() {
		h.must("ip link add eth0 type veth peer name far; ip addr add " + nodeAddress + "/24 dev eth0; ip link set eth0 up; ip link set far up")
	}
	h.must("for image in pause demo; do holdfast image export $image | " + ctrBin + " --namespace k8s.io images import --local -; done")
	h.must("systemctl start holdfast")
	if err := containsAll(h.must("cat /proc/"+h.container()+"/cgroup"), "-kubepods-besteffort.slice/", ".scope"); err != nil {
		t.Error(err)
	}
	if err := await(func() error {
		_, err := h.sh("holdfast top pods | grep web-edge-1; holdfast kubectl top node edge-1")
		return err
	}); err != nil {
		t.Error(err)
	}
	h.must("holdfast kubectl get nodes -o wide | grep -F " + nodeAddress + "; holdfast kubectl logs web-edge-1; holdfast status")
	if nodeAddress == "127.0.0.1" { // the exception is for the kubelet alone
		out, _ := h.sh("holdfast kubectl get --raw /api/v1/nodes/https:edge-1:6443/proxy/healthz")
		if err := containsAll(out, "address not allowed"); err != nil {
			t.Error(err)
		}
	}
	h.must("holdfast uninstall --yes")
	h.isDown()
	if left := h.must("systemctl list-units --no-legend 'holdfast_*'; find /sys/fs/cgroup -name 'holdfast[-_]*'"); left != "" {
		t.Errorf("uninstall left %s", left)
	}
}
