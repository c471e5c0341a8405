package podcgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const burstablePod = "/kubepods/burstable/podu1"

// managerWithFiles returns a Manager on a fake v2 tree, in which a cgroup has the given files.
func managerWithFiles(t *testing.T, cfg Config, group string, files map[string]string) *Manager {
	t.Helper()
	fake := fakeV2(t, "/kubepods", "/kubepods/burstable", "/kubepods/besteffort", burstablePod, group)
	for name, content := range files {
		testkit.Must(t, os.WriteFile(filepath.Join(fake.dirs[""], group, name), []byte(content+"\n"), 0o644))
	}
	m, err := newManager(cfg, fake)
	testkit.Must(t, err)
	return m
}

func TestMemoryLimitWaitsForUsage(t *testing.T) {
	pod := podWith("u1", nothing)
	pod.Spec.Resources = &v1.ResourceRequirements{Limits: list("1", "5000")}
	for name, test := range map[string]struct {
		limit, usage string
		wantLimit    string
		wantLower    bool
		wantErr      string
	}{
		"the usage fits":            {"9000", "4999", "5000", true, "<nil>"},
		"the usage does not fit":    {"9000", "5000", "9000", true, "attempting to set pod memory limit (5000) below current usage (5000)"},
		"a first limit":             {"max", "6000", "max", true, "attempting to set pod memory limit (5000) below current usage (6000)"},
		"a first limit that fits":   {"max", "4000", "5000", true, "<nil>"},
		"a full pod keeps its size": {"5000", "5000", "5000", false, "<nil>"},
		"a full pod grows":          {"4000", "6000", "5000", false, "<nil>"},
		"the usage is unknown":      {"9000", "", "9000", true, "read the pod's memory usage"},
	} {
		t.Run(name, func(t *testing.T) {
			m := managerWithFiles(t, Config{}, burstablePod, map[string]string{"memory.max": test.limit, "memory.current": test.usage})
			lower, err := m.CheckMemoryLimit(pod)
			if lower != test.wantLower || !strings.HasPrefix(fmt.Sprint(err), test.wantErr) {
				t.Errorf("CheckMemoryLimit = %t, %v; want %t, %s", lower, err, test.wantLower, test.wantErr)
			}

			_, err = m.Ensure(t.Context(), pod)
			testkit.Must(t, err)
			for name, want := range map[string]string{"memory.max": test.wantLimit, "cpu.max": "100000 100000"} {
				if got := m.tree.value(t, "", burstablePod, name); got != want {
					t.Errorf("%s = %q, want %q", name, got, want)
				}
			}
		})
	}
}

func TestAllocatableMemoryWaitsForEviction(t *testing.T) {
	for name, test := range map[string]struct{ inactiveCache, want string }{
		"the working set does not fit": {"0", "9000"},
		"the page cache can be freed":  {"2000", "5000"},
	} {
		t.Run(name, func(t *testing.T) {
			m := managerWithFiles(t, Config{AllocatableMemory: 5000, AllocatablePIDs: 1000}, "/kubepods", map[string]string{
				"memory.max": "9000", "memory.current": "6000", "memory.stat": "inactive_file " + test.inactiveCache,
			})
			if err := m.EnforceAllocatable(t.Context()); (err == nil) != (test.want == "5000") {
				t.Errorf("EnforceAllocatable = %v", err)
			}
			for name, want := range map[string]string{"memory.max": test.want, "pids.max": "1000"} {
				if got := m.tree.value(t, "", "/kubepods", name); got != want {
					t.Errorf("%s = %q, want %q", name, got, want)
				}
			}
		})
	}
}

func TestNoSwapSparesASwappingPod(t *testing.T) {
	m := managerWithFiles(t, Config{NoSwap: true}, burstablePod, map[string]string{"memory.swap.current": "4096"})
	_, err := m.Ensure(t.Context(), podWith("u1", bound))
	testkit.Must(t, err)
	if got := m.tree.value(t, "", burstablePod, "memory.swap.max"); got != "max" {
		t.Errorf("memory.swap.max = %q, want it unchanged", got)
	}
}

func TestPodMaySwapAfterNoSwap(t *testing.T) {
	m := managerWithFiles(t, Config{}, burstablePod, map[string]string{"memory.swap.max": "0"})
	_, err := m.Ensure(t.Context(), podWith("u1", bound))
	testkit.Must(t, err)
	if got := m.tree.value(t, "", burstablePod, "memory.swap.max"); got != "max" {
		t.Errorf("memory.swap.max = %q, want max", got)
	}
}

func TestCleanCacheDoesNotHoldALimitBack(t *testing.T) {
	pod := podWith("u1", nothing)
	pod.Spec.Resources = &v1.ResourceRequirements{Limits: list("1", "5000")}
	for name, test := range map[string]struct {
		stat string
		fits bool
	}{
		"written once":       {"file 7000\ninactive_file 7000", true},
		"read again":         {"file 7000\nactive_file 7000\nfile_mapped 7000", true},
		"not written yet":    {"file 7000\ninactive_file 7000\nfile_dirty 2000\nfile_writeback 2000", false},
		"an emptyDir, tmpfs": {"file 7000\nshmem 7000\ninactive_anon 7000\ninactive_file 0", false},
	} {
		m := managerWithFiles(t, Config{}, burstablePod, map[string]string{"memory.max": "9000", "memory.current": "8000", "memory.stat": test.stat})
		if _, err := m.CheckMemoryLimit(pod); (err == nil) != test.fits {
			t.Errorf("%s: got %v, want the usage to fit: %t", name, err, test.fits)
		}
	}
}

func TestSwapUsage(t *testing.T) {
	m := managerWithFiles(t, Config{}, burstablePod+"/c1", map[string]string{"memory.swap.current": "4096"})
	if got := m.SwapUsage(podWith("u1", bound), "c1"); got != 4096 {
		t.Errorf("SwapUsage = %d, want 4096", got)
	}
}
