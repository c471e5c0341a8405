package podcgroup

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

func TestReservedCgroupsOf(t *testing.T) {
	amounts := map[string]string{"cpu": "500m", "memory": "1Gi", "pid": "1000"}
	r, err := ReservationOf(&kubeletconfig.KubeletConfiguration{
		KubeReserved: amounts, KubeReservedCgroup: "/runtime", SystemReserved: amounts, SystemReservedCgroup: "/system",
		EnforceNodeAllocatable: []string{"kube-reserved", "system-reserved-compressible"},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []Reserved{
		{Kind: "kube reserved", Cgroup: "/runtime", MilliCPU: 500, Memory: 1 << 30, PIDs: 1000},
		{Kind: "system reserved", Cgroup: "/system", MilliCPU: 500},
	}
	if diff := cmp.Diff(r.Cgroups, want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}

	r, err = ReservationOf(&kubeletconfig.KubeletConfiguration{KubeReserved: amounts, KubeReservedCgroup: "/runtime", ReservedSystemCPUs: "0-1,4"})
	if err != nil || len(r.Cgroups) > 0 || r.Resources.Cpu().MilliValue() != 3000 {
		t.Errorf("got %+v, %v, want three reserved CPUs and no cgroup to limit", r, err)
	}
}

func TestSliceOf(t *testing.T) {
	for name, want := range map[string]string{
		"/runtime": "/runtime.slice", "/system.slice": "/system.slice", "/a-b.slice": "/a.slice/a-b.slice",
		"/a.slice/a-b.slice": "/a.slice/a-b.slice", "/pod_runtime": "/pod_runtime.slice",
	} {
		if got := sliceOf(name); got != want {
			t.Errorf("sliceOf(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestEnforceReserved(t *testing.T) {
	fake := fakeV2(t, "/runtime")
	m, err := newManager(Config{}, fake)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.EnforceReserved(t.Context(), Reserved{Cgroup: "runtime", MilliCPU: 4000, Memory: 1 << 30}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"cpu.weight": "157", "memory.max": "1073741824", "memory.min": "1073741824", "pids.max": "max", "cgroup.subtree_control": "cpuset cpu memory",
	} {
		if got := fake.value(t, "", "/runtime", name); got != want {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
	if got := reservedProperties(true, Reserved{Memory: 1 << 30})["MemoryMin"]; got != 1<<30 {
		t.Errorf("MemoryMin = %d, want the reservation", got)
	}
	err = m.EnforceReserved(t.Context(), Reserved{Cgroup: "/none", Memory: 1 << 30})
	if err == nil || !strings.Contains(err.Error(), "/none does not exist") || fake.has("/none") {
		t.Errorf("a missing cgroup: got %v, want an error and no cgroup", err)
	}
}

// The pod's cgroup follows cpuCFSQuota and cpuCFSQuotaPeriod, as its containers do.
func TestCPUQuotaSettings(t *testing.T) {
	const group = "/kubepods/burstable/podu1"
	for name, test := range map[string]struct {
		cfg        Config
		file       string
		properties properties
	}{
		"default":  {Config{}, "200000 100000", properties{"CPUQuotaPerSecUSec": 2_000_000}},
		"disabled": {Config{NoCPUQuota: true}, "max 100000", properties{"CPUQuotaPerSecUSec": orInfinity(0)}},
		"period":   {Config{CPUPeriod: 20 * time.Millisecond}, "40000 20000", properties{"CPUQuotaPerSecUSec": 2_000_000, "CPUQuotaPeriodUSec": 20_000}},
	} {
		t.Run(name, func(t *testing.T) {
			fake := fakeV2(t, "/kubepods", "/kubepods/burstable", "/kubepods/besteffort", group)
			m, err := newManager(test.cfg, fake)
			if err != nil {
				t.Fatal(err)
			}
			pod := podWith("u1", bound)
			if _, err := m.Ensure(t.Context(), pod); err != nil {
				t.Fatal(err)
			}
			if got := fake.value(t, "", group, "cpu.max"); got != test.file {
				t.Errorf("cpu.max = %q, want %q", got, test.file)
			}
			got := podProperties(true, limitsOf(pod, &test.cfg))
			for _, name := range []string{"CPUQuotaPerSecUSec", "CPUQuotaPeriodUSec"} {
				if got[name] != test.properties[name] {
					t.Errorf("%s = %d, want %d", name, got[name], test.properties[name])
				}
			}
		})
	}
}
