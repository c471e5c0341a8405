package hoststats

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

func TestContainerLimits(t *testing.T) {
	const hostAvailable, workingSet = 600, 300
	for name, test := range map[string]struct {
		limits      container.Limits
		memory, cpu string
		available   uint64
	}{
		"none":              {container.Limits{}, "2Ki", "4", hostAvailable},
		"below the host's":  {container.Limits{Memory: 500, MilliCPU: 1500}, "500", "1500m", 200},
		"above the host's":  {container.Limits{Memory: 4096, MilliCPU: 8000}, "2Ki", "4", hostAvailable},
		"pods beside it":    {container.Limits{Memory: 700, Cgroup: "/a"}, "700", "4", 100},
		"already past them": {container.Limits{Memory: 200}, "200", "4", 0},
	} {
		h := &Host{
			limits: func() container.Limits { return test.limits },
			usage: func(string) (cgroupfs.Reading, error) {
				return cgroupfs.Reading{WorkingSet: cgroupfs.Value{N: workingSet, Known: true}}, nil
			},
		}
		capacity := v1.ResourceList{v1.ResourceMemory: resource.MustParse("2Ki"), v1.ResourceCPU: resource.MustParse("4")}
		h.limitCapacity(capacity)
		memory, err := h.limitMemory(&stats.MemoryStats{AvailableBytes: new(uint64(hostAvailable))})
		if err != nil {
			t.Fatal(err)
		}
		if capacity.Memory().String() != test.memory {
			t.Errorf("%s: memory: got %v, want %v", name, capacity.Memory().String(), test.memory)
		}
		if capacity.Cpu().String() != test.cpu {
			t.Errorf("%s: CPU: got %v, want %v", name, capacity.Cpu().String(), test.cpu)
		}
		if *memory.AvailableBytes != test.available {
			t.Errorf("%s: available bytes: got %v, want %v", name, *memory.AvailableBytes, test.available)
		}
	}
}
