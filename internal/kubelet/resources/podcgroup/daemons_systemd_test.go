//go:build full

package podcgroup

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// The limits of a reserved slice and a pod's CFS period survive a systemd reload, and Join moves
// this process.
func TestDaemonsUnderSystemd(t *testing.T) {
	if !systemdhost.Inside(t) {
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(exec.Command("systemctl", "start", "runtime.slice").Run())
	m, err := New(Config{CPUPeriod: 200 * time.Millisecond, Driver: func(context.Context) (Driver, error) { return Driver{Systemd: true}, nil }})
	must(err)
	must(m.EnforceReserved(t.Context(), Reserved{Cgroup: "/runtime", MilliCPU: 2000, Memory: 1 << 30, PIDs: 500}))
	pod, err := m.Ensure(t.Context(), podWith("a", bound))
	must(err)
	must(exec.Command("systemctl", "daemon-reload").Run())

	want := [][4]string{
		{"memory", "/runtime.slice", "memory.limit_in_bytes", "1073741824"},
		{"cpu", "/runtime.slice", "cpu.shares", "2048"},
		{"cpu", pod, "cpu.cfs_period_us", "200000"},
		{"cpu", pod, "cpu.cfs_quota_us", "400000"},
	}
	if m.V2() {
		want = [][4]string{
			{"", "/runtime.slice", "memory.max", "1073741824"}, {"", "/runtime.slice", "cpu.weight", "79"}, {"", pod, "cpu.max", "400000 200000"},
		}
	}
	for _, w := range want {
		if got := m.tree.value(t, w[0], w[1], w[2]); got != w[3] {
			t.Errorf("%s of %s = %q, want %q", w[2], w[1], got, w[3])
		}
	}

	must(Join("/podruntime/kubelet"))
	if own, err := os.ReadFile("/proc/self/cgroup"); err != nil || !strings.Contains(string(own), ":/podruntime/kubelet\n") {
		t.Errorf("this process is in %s (%v), want /podruntime/kubelet", own, err)
	}
}
