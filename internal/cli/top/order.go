package top

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// The values of --sort-by for each table. Names sort ascending, numbers descending, and unknown
// values last.
var (
	NodeOrders      = []string{"name", "cpu", "memory", "disk"}
	PodOrders       = slices.Concat(ContainerOrders, activityOrders)
	ContainerOrders = []string{"name", "cpu", "memory", "storage"}
	VolumeOrders    = []string{"name", "used", "size", "full", "inodes", "age", "full-in"}

	activityOrders = []string{"read", "written", "throttled"}
)

// value is a number that may be unknown.
type value struct {
	n     float64
	known bool
}

// descending orders larger values first and unknown ones last.
func descending(a, b value) int {
	switch {
	case a.known && !b.known:
		return -1
	case !a.known && b.known:
		return 1
	}
	return cmp.Compare(b.n, a.n)
}

func valueOf(n *uint64) value {
	if n == nil {
		return value{}
	}
	return value{float64(*n), true}
}

// CheckOrder returns an error if by is not one of orders.
func CheckOrder(by string, orders []string) error {
	if slices.Contains(orders, by) {
		return nil
	}
	return fmt.Errorf("--sort-by %q: want one of %s", by, strings.Join(orders, ", "))
}

// SortNodes sorts by one of NodeOrders.
func SortNodes(all []Node, by string) {
	key := func(n *Node) value {
		switch by {
		case "cpu":
			return valueOf(nanocores(n.CPU))
		case "memory":
			return valueOf(workingSet(n.Memory))
		case "disk":
			return fullness(n.Fs)
		default:
			return value{}
		}
	}
	slices.SortStableFunc(all, func(a, b Node) int {
		return cmp.Or(descending(key(&a), key(&b)), strings.Compare(a.NodeName, b.NodeName))
	})
}

// SortPods sorts by one of PodOrders.
func SortPods(all []Pod, by string) {
	key := func(p *Pod) value {
		switch by {
		case "cpu":
			return valueOf(nanocores(p.CPU))
		case "memory":
			return valueOf(workingSet(p.Memory))
		case "storage":
			return valueOf(usedBytes(p.EphemeralStorage))
		case "read", "written", "throttled":
			m := orZero(p.Metrics)
			return activityKey(by, m.Activity, m.History)
		default:
			return value{}
		}
	}
	slices.SortStableFunc(all, func(a, b Pod) int {
		return cmp.Or(descending(key(&a), key(&b)), comparePods(a.PodRef, b.PodRef))
	})
}

// SortContainers sorts by one of ContainerOrders.
func SortContainers(all []Container, by string) {
	key := func(c *Container) value {
		switch by {
		case "cpu":
			return valueOf(nanocores(c.CPU))
		case "memory":
			return valueOf(workingSet(c.Memory))
		case "storage":
			return valueOf(c.storage())
		default:
			return value{}
		}
	}
	slices.SortStableFunc(all, func(a, b Container) int {
		return cmp.Or(descending(key(&a), key(&b)), comparePods(a.PodRef, b.PodRef), strings.Compare(a.Name, b.Name))
	})
}

// SortVolumes sorts by one of VolumeOrders.
func SortVolumes(all []Volume, by string) {
	key := func(v *Volume) value {
		switch by {
		case "used":
			return valueOf(v.UsedBytes)
		case "size":
			return valueOf(v.CapacityBytes)
		case "full":
			return fullness(&v.FsStats)
		case "inodes":
			return valueOf(v.InodesUsed)
		// The time is negated, so that the oldest measurement sorts first.
		case "age":
			return value{-float64(v.Time.UnixNano()), !v.Time.IsZero()}
		case "full-in": // soonest first
			left := orZero(v.Growth).TimeUntilFull
			return value{-orZero(left).Seconds(), left != nil}
		default:
			return value{}
		}
	}
	slices.SortStableFunc(all, func(a, b Volume) int {
		return cmp.Or(descending(key(&a), key(&b)), comparePods(a.PodRef, b.PodRef), strings.Compare(a.Name, b.Name))
	})
}

// storage is the size of a container's writable layer and logs, or nil if both are unknown.
func (c *Container) storage() *uint64 {
	layer := usedBytes(c.Rootfs)
	logs := usedBytes(c.Logs)
	if layer == nil || logs == nil {
		return cmp.Or(layer, logs)
	}
	return new(*layer + *logs)
}

func comparePods(a, b statsapi.PodReference) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// fullness returns the used fraction of a volume or filesystem.
func fullness(f *statsapi.FsStats) value {
	if f == nil || f.UsedBytes == nil || f.AvailableBytes == nil {
		return value{}
	}
	fraction, ok := units.Fullness(*f.UsedBytes, *f.AvailableBytes, *orZero(f.CapacityBytes))
	return value{fraction, ok}
}

func nanocores(c *statsapi.CPUStats) *uint64 {
	if c == nil {
		return nil
	}
	return c.UsageNanoCores
}

func workingSet(m *statsapi.MemoryStats) *uint64 {
	if m == nil {
		return nil
	}
	return m.WorkingSetBytes
}

func usedBytes(f *statsapi.FsStats) *uint64 {
	if f == nil {
		return nil
	}
	return f.UsedBytes
}
