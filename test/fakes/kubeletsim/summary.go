package kubeletsim

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// A reading builds the stats of something whose counters have run for a while.
type reading struct {
	now  metav1.Time
	run  time.Duration
	full bool // not only CPU and memory
}

func (r reading) usage(cores float64, memory, swap uint64) (*stats.CPUStats, *stats.MemoryStats, *stats.SwapStats) {
	pressure := &stats.PSIStats{Some: stats.PSIData{Total: uint64(r.run.Microseconds() / 80), Avg10: StallPercent, Avg60: StallPercent, Avg300: StallPercent}}
	return &stats.CPUStats{Time: r.now, UsageNanoCores: new(uint64(cores * 1e9)), UsageCoreNanoSeconds: new(uint64(cores * float64(r.run))), PSI: pressure},
		&stats.MemoryStats{
			Time: r.now, WorkingSetBytes: &memory, UsageBytes: new(2 * memory), RSSBytes: new(memory / 2), AvailableBytes: &memory,
			PageFaults: new(uint64(r.run.Milliseconds())), MajorPageFaults: new(uint64(12)), PSI: &stats.PSIStats{},
		},
		&stats.SwapStats{Time: r.now, SwapUsageBytes: &swap, SwapAvailableBytes: &swap}
}

func (r reading) io() *stats.IOStats {
	if !r.full {
		return nil
	}
	return &stats.IOStats{Time: r.now, PSI: &stats.PSIStats{}}
}

func (r reading) filesystem(used uint64) *stats.FsStats {
	if !r.full {
		return nil
	}
	return &stats.FsStats{
		Time: r.now, UsedBytes: &used, CapacityBytes: new(uint64(VolumeCapacity)), AvailableBytes: new(VolumeCapacity - used),
		InodesUsed: new(uint64(100)), Inodes: new(uint64(1000)), InodesFree: new(uint64(900)),
	}
}

func (r reading) network() *stats.NetworkStats {
	if !r.full {
		return nil
	}
	eth0 := stats.InterfaceStats{
		Name: "eth0", RxBytes: new(uint64(ReceiveRate * r.run.Seconds())), TxBytes: new(uint64(TransmitRate * r.run.Seconds())),
		RxErrors: new(uint64), TxErrors: new(uint64),
	}
	return &stats.NetworkStats{Time: r.now, InterfaceStats: eth0, Interfaces: []stats.InterfaceStats{eth0}}
}

func (k *Kubelet) summary(at instant, full bool) *stats.Summary {
	r := reading{metav1.NewTime(at.clock), at.run, full}
	s := &stats.Summary{Node: stats.NodeStats{NodeName: k.cfg.Name, StartTime: metav1.NewTime(k.started), Fs: r.filesystem(VolumeUsed), Network: r.network(), IO: r.io()}}
	s.Node.CPU, s.Node.Memory, s.Node.Swap = r.usage(NodeCores, NodeMemory, NodeSwap)
	for _, p := range k.workload.Load().pods {
		started := p.started(k.started)
		r.run = max(at.run-started.Sub(k.started), 0)
		s.Pods = append(s.Pods, r.pod(&p, metav1.NewTime(started)))
	}
	return s
}

func (r reading) pod(p *Pod, started metav1.Time) stats.PodStats {
	n := uint64(len(p.Containers))
	pod := stats.PodStats{
		PodRef: stats.PodReference{Namespace: p.Namespace, Name: p.Name}, StartTime: started,
		EphemeralStorage: r.filesystem(n * (ContainerRootfs + ContainerLogs)), Network: r.network(), IO: r.io(),
	}
	pod.CPU, pod.Memory, pod.Swap = r.usage(float64(n)*ContainerCores, n*ContainerMemory, n*ContainerSwap)
	for _, name := range p.Containers {
		c := stats.ContainerStats{Name: name, StartTime: started, Rootfs: r.filesystem(ContainerRootfs), Logs: r.filesystem(ContainerLogs), IO: r.io()}
		c.CPU, c.Memory, c.Swap = r.usage(ContainerCores, ContainerMemory, ContainerSwap)
		pod.Containers = append(pod.Containers, c)
	}
	if r.full {
		pod.ProcessStats = &stats.ProcessStats{ProcessCount: &n}
		pod.VolumeStats = []stats.VolumeStats{{Name: "kube-api-access", FsStats: *r.filesystem(12 << 10)}}
	}
	if r.full && p.Claim != "" {
		claim := &stats.PVCReference{Namespace: p.Namespace, Name: p.Claim}
		pod.VolumeStats = append(pod.VolumeStats, stats.VolumeStats{Name: "data", PVCRef: claim, FsStats: *r.filesystem(VolumeUsed)})
	}
	return pod
}
