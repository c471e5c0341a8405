package kubeletsim

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

func (k *Kubelet) summary(at instant, withDisk bool) *stats.Summary {
	// The Summary's times are whole seconds.
	now, started := metav1.NewTime(at.clock.Truncate(time.Second)), metav1.NewTime(k.started)
	run := at.run - at.clock.Sub(now.Time)
	usage := func(cores float64, memory, swap uint64) (*stats.CPUStats, *stats.MemoryStats, *stats.SwapStats) {
		return &stats.CPUStats{Time: now, UsageNanoCores: new(uint64(cores * 1e9)), UsageCoreNanoSeconds: new(uint64(cores * float64(run)))},
			&stats.MemoryStats{Time: now, WorkingSetBytes: &memory, UsageBytes: new(2 * memory), RSSBytes: new(memory / 2)},
			&stats.SwapStats{Time: now, SwapUsageBytes: &swap}
	}
	filesystem := func(used uint64) *stats.FsStats {
		if !withDisk {
			return nil
		}
		return &stats.FsStats{
			Time: now, UsedBytes: &used, CapacityBytes: new(uint64(VolumeCapacity)), AvailableBytes: new(VolumeCapacity - used),
			InodesUsed: new(uint64(100)), Inodes: new(uint64(1000)), InodesFree: new(uint64(900)),
		}
	}
	s := &stats.Summary{Node: stats.NodeStats{NodeName: k.cfg.Name, StartTime: started, Fs: filesystem(VolumeUsed)}}
	s.Node.CPU, s.Node.Memory, s.Node.Swap = usage(NodeCores, NodeMemory, NodeSwap)
	for _, p := range k.cfg.Pods {
		n := uint64(len(p.Containers))
		pod := stats.PodStats{
			PodRef: stats.PodReference{Namespace: p.Namespace, Name: p.Name}, StartTime: started,
			EphemeralStorage: filesystem(n * (ContainerRootfs + ContainerLogs)),
		}
		pod.CPU, pod.Memory, pod.Swap = usage(float64(n)*ContainerCores, n*ContainerMemory, n*ContainerSwap)
		for _, name := range p.Containers {
			c := stats.ContainerStats{Name: name, StartTime: started, Rootfs: filesystem(ContainerRootfs), Logs: filesystem(ContainerLogs)}
			c.CPU, c.Memory, c.Swap = usage(ContainerCores, ContainerMemory, ContainerSwap)
			pod.Containers = append(pod.Containers, c)
		}
		if withDisk {
			pod.VolumeStats = []stats.VolumeStats{{Name: "kube-api-access", FsStats: *filesystem(12 << 10)}}
		}
		if withDisk && p.Claim != "" {
			claim := &stats.PVCReference{Namespace: p.Namespace, Name: p.Claim}
			pod.VolumeStats = append(pod.VolumeStats, stats.VolumeStats{Name: "data", PVCRef: claim, FsStats: *filesystem(VolumeUsed)})
		}
		s.Pods = append(s.Pods, pod)
	}
	return s
}
