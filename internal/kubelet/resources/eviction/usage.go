package eviction

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// podUsage is what is known of a pod's usage.
type podUsage struct {
	stats.PodStats
	files []ephemeral.File
}

// An item is one place in which a pod uses disk space or inodes.
type item struct {
	name string
	used int64
}

// items returns a pod's usage of ephemeral storage or inodes. It includes the usage on the kubelet's
// filesystem if local is set, and the usage on the runtime's filesystem if layers is set.
func (u *podUsage) items(name v1.ResourceName, local, layers bool) (all []item) {
	add := func(counts bool, what string, f *stats.FsStats) {
		switch {
		case !counts || f == nil:
		case name == inodes:
			all = append(all, item{what, value(f.InodesUsed)})
		default:
			all = append(all, item{what, value(f.UsedBytes)})
		}
	}

	for i := range u.VolumeStats {
		add(local, "emptyDir "+u.VolumeStats[i].Name, &u.VolumeStats[i].FsStats)
	}
	for i := range u.Containers {
		c := &u.Containers[i]
		add(layers, "the filesystem of container "+c.Name, c.Rootfs)
		add(local, "the logs of container "+c.Name, c.Logs)
	}

	for _, f := range u.files {
		counts := local
		if f.Runtime {
			counts = layers
		}
		add(counts, f.Name, &stats.FsStats{UsedBytes: &f.Bytes, InodesUsed: &f.Inodes})
	}
	return all
}

func sum(items []item) (total int64) {
	for _, it := range items {
		total += it.used
	}
	return total
}

// describeItems returns a sentence with the total and its largest parts: at most three, each at
// least a hundredth of it.
func describeItems(name v1.ResourceName, items []item) string {
	total := sum(items)
	slices.SortStableFunc(items, func(a, b item) int { return cmp.Compare(b.used, a.used) })
	text := fmt.Sprintf("The pod was using %s of %s", formatUsage(name, total), name)
	if name == inodes {
		text = fmt.Sprintf("The pod was using %s inodes", formatUsage(name, total))
	}
	var parts []string
	for _, it := range items[:min(len(items), 3)] {
		if it.used > total/100 {
			parts = append(parts, formatUsage(name, it.used)+" in "+it.name)
		}
	}
	if len(parts) > 0 {
		text += ": " + strings.Join(parts, ", ")
	}
	return text + ". "
}

// formatUsage formats inodes exactly, and bytes in whole MiB from 10 MiB on.
func formatUsage(name v1.ResourceName, n int64) string {
	const mib = 1 << 20
	if name != inodes && n >= 10*mib {
		n = (n + mib/2) / mib * mib
	}
	return resource.NewQuantity(n, formatOf(name)).String()
}
