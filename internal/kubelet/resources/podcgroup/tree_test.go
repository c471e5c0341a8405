package podcgroup

import (
	"os"
	"path/filepath"
	"testing"
)

// The CFS quota and period of cgroup v1 make sense only together, but other controllers are independent.
func TestSetV1AfterFailedCPUWrite(t *testing.T) {
	for _, test := range []struct{ broken, untouched string }{
		{broken: "cpu.cfs_period_us", untouched: "cpu.cfs_quota_us"},
		{broken: "cpu.cfs_quota_us", untouched: "cpu.cfs_period_us"},
	} {
		t.Run(test.broken, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.Mkdir(filepath.Join(dir, test.broken), 0o755); err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{test.untouched, "pids.max"} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte("-1"), 0o644); err != nil {
					t.Fatal(err)
				}
			}

			host := tree{dirs: map[string]string{"cpu": dir, "pids": dir}}
			if err := host.setV1("/", limits{quota: 5000, period: 10000, pids: 100}); err == nil {
				t.Error("setV1 succeeded")
			}

			for name, want := range map[string]string{test.untouched: "-1", "pids.max": "100"} {
				got, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil || string(got) != want {
					t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
				}
			}
		})
	}
}

func TestSetV1WithoutCFSQuotas(t *testing.T) {
	host := tree{dirs: map[string]string{"cpu": t.TempDir()}}
	if err := host.setV1("/", limits{period: defaultPeriod}); err != nil {
		t.Errorf("a pod cannot start on a kernel without CFS quotas: %v", err)
	}
	if err := host.setV1("/missing", limits{period: defaultPeriod}); err == nil {
		t.Error("a missing cgroup caused no error")
	}
}
