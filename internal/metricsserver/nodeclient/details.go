package nodeclient

import (
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// The types below are the parts of a Summary, the kubelet's response at /stats/summary, that
// /metrics/resource lacks.
type (
	usedStats struct {
		UsedBytes *uint64 `json:"usedBytes"`
	}
	ephemeralStats struct {
		usedStats
		Time time.Time `json:"time"`
	}
	fsStats struct {
		UsedBytes      *uint64 `json:"usedBytes"`
		CapacityBytes  *uint64 `json:"capacityBytes"`
		AvailableBytes *uint64 `json:"availableBytes"`
		InodesUsed     *uint64 `json:"inodesUsed"`
		Inodes         *uint64 `json:"inodes"`
		InodesFree     *uint64 `json:"inodesFree"`
	}
	psiData struct {
		Avg60 float64 `json:"avg60"`
	}
	pressureStats struct {
		PSI *struct {
			Some psiData `json:"some"`
			Full psiData `json:"full"`
		} `json:"psi"`
	}
	detailStats struct {
		CPU    pressureStats `json:"cpu"`
		IO     pressureStats `json:"io"`
		Memory struct {
			pressureStats
			RSSBytes uint64 `json:"rssBytes"`
		} `json:"memory"`
	}
	networkStats struct {
		Time    time.Time `json:"time"`
		RxBytes *uint64   `json:"rxBytes"`
		TxBytes *uint64   `json:"txBytes"`
	}
	nodeDetailStats struct {
		detailStats
		Network networkStats `json:"network"`
		Fs      fsStats      `json:"fs"`
	}
	podDetailStats struct {
		PodRef     objectRef                  `json:"podRef"`
		StartTime  time.Time                  `json:"startTime"`
		Network    networkStats               `json:"network"`
		Ephemeral  ephemeralStats             `json:"ephemeral-storage"`
		Containers list[containerDetailStats] `json:"containers"`
		Volume     list[volumeStats]          `json:"volume"`
	}
	containerDetailStats struct {
		detailStats
		Name   string    `json:"name"`
		Rootfs usedStats `json:"rootfs"`
		Logs   usedStats `json:"logs"`
	}
	volumeStats struct {
		fsStats
		Name   string    `json:"name"`
		Time   time.Time `json:"time"`
		PVCRef objectRef `json:"pvcRef"`
	}
)

// A podDetails is what is retained of one pod while the rest of a Summary is read.
type podDetails struct {
	store.PodDisk
	started    time.Time
	traffic    store.Traffic
	containers []store.ContainerSample
}

// readSummaryDetails returns a Summary's storage usage, and a report that has only the details: RSS, pressure
// and network traffic.
func readSummaryDetails(body io.Reader, now time.Time) (*store.Disk, *store.Report, error) {
	var (
		node            nodeDetailStats
		latest          = map[objectRef]*podDetails{}
		items, elements int
	)
	err := readSummary(body, &node, func(pod *podDetailStats) error {
		d := pod.details(now)
		elements += 1 + len(pod.Containers) + len(pod.Volume)
		items += 1 + len(d.containers) + len(d.Volumes)
		if items > maxItems || elements > maxElements {
			return tooManyItems()
		}
		// A pod that was recreated under its name may be listed twice. The later pod wins.
		other := latest[pod.PodRef]
		isLatest := other == nil || !d.started.Before(other.started)
		if isLatest && pod.PodRef.valid() {
			latest[pod.PodRef] = d
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}

	disk := &store.Disk{Received: now, Node: node.Fs.filesystem(), Pods: make([]store.PodDisk, 0, len(latest))}
	report := &store.Report{Detailed: true, Node: store.Sample{Detail: node.detail()}, Traffic: node.Network.traffic(time.Time{})}
	byName := func(a, b *podDetails) int { return store.ComparePods(a.Namespace, a.Name, b.Namespace, b.Name) }
	for _, pod := range slices.SortedFunc(maps.Values(latest), byName) {
		disk.Pods = append(disk.Pods, pod.PodDisk)
		report.Pods = append(report.Pods, store.PodCounters{Namespace: pod.Namespace, Name: pod.Name, Traffic: pod.traffic})
		report.Containers = append(report.Containers, pod.containers...)
	}
	return disk, report, nil
}

func (p *podDetailStats) details(now time.Time) *podDetails {
	d := &podDetails{
		PodDisk: store.PodDisk{
			Namespace: p.PodRef.Namespace, Name: p.PodRef.Name,
			EphemeralBytes: valueOrUnknown(p.Ephemeral.UsedBytes), EphemeralTime: max(p.Ephemeral.Time.UnixMilli(), 0),
		},
		started: p.StartTime, traffic: p.Network.traffic(p.StartTime),
	}
	slices.SortFunc(p.Containers, func(a, b containerDetailStats) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(p.Volume, func(a, b volumeStats) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range p.Containers {
		if validName(c.Name) {
			ref := store.ContainerRef{Namespace: d.Namespace, Pod: d.Name, Name: c.Name}
			d.containers = append(d.containers, store.ContainerSample{ContainerRef: ref, Sample: store.Sample{Detail: c.detail()}})
			d.Containers = appendContainerDisk(d.Containers, c.Name, valueOrUnknown(c.Rootfs.UsedBytes), valueOrUnknown(c.Logs.UsedBytes))
		}
	}
	for _, v := range p.Volume {
		d.Volumes = appendVolume(d.Volumes, store.Volume{Name: v.Name, Claim: v.PVCRef.Name, Timestamp: v.Time, Filesystem: v.filesystem()}, now)
	}
	return d
}

// appendContainerDisk appends a container unless both of its sizes are unknown.
func appendContainerDisk(list []store.ContainerDisk, name string, rootfs, logs int64) []store.ContainerDisk {
	isKnown := rootfs != store.Unknown || logs != store.Unknown
	sum := max(rootfs, 0) + max(logs, 0)
	if !isKnown || sum < 0 { // A negative sum has overflowed.
		return list
	}
	return append(list, store.ContainerDisk{Name: name, EphemeralBytes: sum})
}

// appendVolume appends a volume if it has a claim. A missing or future timestamp becomes now.
func appendVolume(list []store.Volume, v store.Volume, now time.Time) []store.Volume {
	if !validName(v.Name) || !validName(v.Claim) {
		return list
	}
	if v.Timestamp.Unix() <= 0 || v.Timestamp.After(now) {
		v.Timestamp = now
	}
	v.Timestamp = v.Timestamp.UTC()
	return append(list, v)
}

func (d *detailStats) detail() store.Detail {
	return store.Detail{
		RSS:      max(valueOrUnknown(&d.Memory.RSSBytes), 0),
		Pressure: store.Pressure{CPU: d.CPU.stall(), Memory: d.Memory.stall(), IO: d.IO.stall()},
	}
}

func (p pressureStats) stall() store.Stall {
	if p.PSI == nil {
		return store.Stall{}
	}
	return store.Stall{Some: resourcemetrics.Hundredths(p.PSI.Some.Avg60), Full: resourcemetrics.Hundredths(p.PSI.Full.Avg60), Known: true}
}

func (n *networkStats) traffic(start time.Time) store.Traffic {
	t := resourcemetrics.Traffic{Time: max(n.Time.UnixMilli(), 0), Rx: valueOrUnknown(n.RxBytes), Tx: valueOrUnknown(n.TxBytes)}
	return compactTraffic(t, max(start.UnixMilli(), 0))
}

func (f *fsStats) filesystem() store.Filesystem {
	return store.Filesystem{
		UsedBytes: valueOrUnknown(f.UsedBytes), CapacityBytes: valueOrUnknown(f.CapacityBytes), AvailableBytes: valueOrUnknown(f.AvailableBytes),
		InodesUsed: valueOrUnknown(f.InodesUsed), Inodes: valueOrUnknown(f.Inodes), InodesFree: valueOrUnknown(f.InodesFree),
	}
}
