//go:build full

package podcgroup

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

func TestSystemd(t *testing.T) {
	if !systemdhost.Inside(t) {
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	systemctl := func(args ...string) string {
		t.Helper()
		out, err := exec.Command("systemctl", args...).CombinedOutput()
		if err != nil {
			t.Fatalf("systemctl %s: %v: %s", args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	start := func() *Manager {
		m, err := New(Config{NodeMilliCPU: 2000, AllocatableMemory: 1 << 30, PidsLimit: 100, NoSwap: true, Driver: func(context.Context) (Driver, error) { return Driver{Systemd: true}, nil }})
		must(err)
		must(m.EnforceAllocatable(t.Context()))
		return m
	}
	m := start()
	memory, quota := "memory.limit_in_bytes", "cpu.cfs_quota_us"
	if m.V2() {
		memory, quota = "memory.max", "cpu.max"
	}
	check := func(controller, group, name, want string) {
		t.Helper()
		file, err := m.tree.file(controller, group, name)
		must(err)
		got, err := os.ReadFile(file)
		must(err)
		if strings.Fields(string(got))[0] != want {
			t.Errorf("%s is %q, want %s", file, got, want)
		}
	}

	group, err := m.Ensure(t.Context(), podWith("a-1", guaranteed))
	must(err)
	systemctl("is-active", "kubepods-poda_1.slice")

	// After a restart, the slice is adopted and resized, and the change survives a systemd reload.
	m = start()
	larger := podWith("a-1", v1.ResourceRequirements{Requests: list("750m", "128Mi"), Limits: list("750m", "128Mi")})
	_, err = m.Ensure(t.Context(), larger)
	must(err)
	systemctl("daemon-reload")
	_, err = m.Ensure(t.Context(), podWith("b-2", bound))
	must(err)
	check("memory", group, memory, "134217728")
	check("cpu", group, quota, "75000")
	check("pids", group, "pids.max", "100")
	check("memory", "/kubepods.slice", memory, "1073741824")
	if m.V2() {
		check("memory", group, "memory.swap.max", "0")
	}

	// A timeout must not suggest that the host has no systemd.
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if err := stopSlice(expired, "/unknown.slice"); !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "cgroupfs") {
		t.Errorf("after a timeout: got %v, want only the timeout", err)
	}

	// Sweep spares a slice that has a process; Destroy does not.
	must(os.WriteFile("/etc/units/stray.service", []byte("[Service]\nSlice=kubepods-poda_1.slice\nExecStart=/bin/sleep 1000\n"), 0o644))
	systemctl("start", "stray.service")
	must(m.Sweep(t.Context(), func(types.UID) bool { return false }))
	if got, err := m.List(); !slices.Equal(got, []types.UID{"a-1"}) {
		t.Errorf("after a sweep: %v, %v, want a-1 alone", got, err)
	}
	systemctl("is-active", "stray.service")
	must(m.Destroy(t.Context(), "a-1"))
	if left := systemctl("list-units", "--no-legend", "--state=active", "*-pod*"); left != "" || m.tree.has(group) {
		t.Errorf("left are units %q, the group: %v", left, m.tree.has(group))
	}
}
