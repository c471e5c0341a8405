//go:build guest

package guest_test

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/distros"
	"github.com/holdfast-dev/holdfast/test/harness/distros/distrohost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// unreachableCluster creates credentials for an API server that never responds, and the kernel
// settings that protectKernelDefaults requires.
const unreachableCluster = `
sysctl -q vm.overcommit_memory=1 kernel.panic=10 kernel.panic_on_oops=1
cp /etc/ssl/certs/ca-certificates.crt /etc/kubernetes/pki/ca.crt
umask 077
cat >"$kubeconfig" <<END
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://127.0.0.1:6443"}}]
users: [{name: u, user: {token: none}}]
END
`

// withoutCluster starts a kubelet that has no kubeconfig, and uses every host integration.
const withoutCluster = `
static_pod alone
systemctl start runtime.slice
cat >/run/alone.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 127.0.0.1
authentication: {anonymous: {enabled: true}}
authorization: {mode: AlwaysAllow}
staticPodPath: $manifests
enableSystemLogQuery: true
cpuCFSQuotaPeriod: 50ms
enforceNodeAllocatable: [pods, kube-reserved, system-reserved-compressible]
kubeReserved: {cpu: "1", memory: 512Mi, pid: "500"}
kubeReservedCgroup: /runtime
systemReserved: {cpu: 500m, memory: 64Mi}
systemReservedCgroup: /system.slice
kubeletCgroups: /podruntime/kubelet
systemCgroups: /system.slice
END
start_kubelet --config=/run/alone.yaml --root-dir=/var/lib/alone --runtime-cgroups=/system.slice/containerd.service
await container_cgroup alone
`

// TestDistributions starts the cluster kubelet with each distribution's settings under systemd and
// cgroup v2. test/integration/distros covers the same settings with an API server.
func TestDistributions(t *testing.T) {
	testenv.Need(t, "runtime")
	kit := distrohost.Kit{Dir: t.TempDir(), At: "/opt/kit", Kubelet: filepath.Join(t.TempDir(), "kubelet"), Runtime: testenv.RuntimeDir(t)}
	if err := guest.Compile(t.Context(), kit.Kubelet, "build", "github.com/holdfast-dev/holdfast/cmd/holdfast-kubelet"); err != nil {
		t.Fatal(err)
	}
	if err := kit.Write(); err != nil {
		t.Fatal(err)
	}
	m := newDebian(t, guest.DebianConfig{Files: map[string]string{kit.At: kit.Dir}, KernelArgs: []string{"systemd.mask=firewalld.service"}})
	bootDebian(t, m)
	script := func(t *testing.T, text string) string {
		t.Helper()
		result, err := m.Run(t.Context(), guest.Command{Argv: kit.Command(text), Timeout: waitTimeout})
		if err != nil || result.Code != 0 {
			t.Fatalf("%s: %v, %+v\n%s", text, err, result, sh(t, m, "journalctl -u kubelet -u containerd -n 40 -o cat"))
		}
		return strings.TrimSpace(result.Stdout)
	}
	script(t, "prepare"+unreachableCluster)

	for _, d := range distros.Startable() {
		t.Run(d.Name, func(t *testing.T) {
			script(t, "start_distro "+d.Name)
			if distrohost.HasStaticPods(d) {
				t.Log(script(t, "await container_cgroup "+d.Name))
			} else {
				script(t, "await curl -fsS 127.0.0.1:10248/healthz")
			}
		})
	}

	t.Run("without a cluster", func(t *testing.T) {
		pod := "/sys/fs/cgroup" + filepath.Dir(script(t, withoutCluster))
		const api = "curl -fksS https://127.0.0.1:10250"
		script(t, "await grep -qvx max /sys/fs/cgroup/runtime.slice/memory.max; await iptables -C OUTPUT -j KUBE-FIREWALL; systemctl daemon-reload")
		for command, want := range map[string]string{
			"cd /sys/fs/cgroup/runtime.slice; cat memory.max pids.max cpu.weight":         "536870912\n500\n39",
			"cd /sys/fs/cgroup/system.slice; await grep -x 20 cpu.weight; cat memory.max": "20\nmax",
			"cat " + pod + "/cpu.max": "25000 50000",
			"cat /proc/$(systemctl show --value -p MainPID kubelet)/cgroup": "0::/podruntime/kubelet",
			"await test -S /var/lib/kubelet/device-plugins/kubelet.sock":    "",
			"iptables -t mangle -S KUBE-IPTABLES-HINT":                      "-N KUBE-IPTABLES-HINT",
			// The journal lags behind the kubelet, and a query has a time limit.
			`logged() { [ "$(` + api + `/logs/'?query=kubelet&boot=0&tailLines=1&pattern=only.static' | grep -c only)" = 1 ]; }
			await logged`: "",
			// The watchdog is pinged also from outside the unit's cgroup.
			`ping() { systemctl show --value -p WatchdogTimestampMonotonic kubelet; }; first=$(ping)
			pinged() { [ "$(ping)" != "$first" ]; }; await pinged`: "",
		} {
			if got := script(t, command); got != want {
				t.Errorf("%s: got %q, want %q", command, got, want)
			}
		}
		var summary statsapi.Summary
		if err := json.Unmarshal([]byte(script(t, api+"/stats/summary")), &summary); err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, c := range summary.Node.SystemContainers {
			names = append(names, c.Name)
		}
		if slices.Sort(names); !slices.Equal(names, []string{"kubelet", "misc", "pods", "runtime"}) {
			t.Errorf("got system containers %q, want kubelet, misc, pods and runtime", names)
		}
	})
}
