package nodeclient

import (
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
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
	latest := map[objectRef]*podDetails{}
	items := 0
	node, err := readSummary(body, func(pod *podStats) error {
		d := pod.details(now)
		items += 1 + len(d.containers) + len(d.Volumes)
		if items > maxItems {
			return tooManyItems()
		}
		// A pod that was recreated under its name may be listed twice. The later pod wins.
		other := latest[pod.objectRef]
		isLatest := other == nil || !d.started.Before(other.started)
		if isLatest && pod.valid() {
			latest[pod.objectRef] = d
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}

	const noStart = 0 // A node has no start time.
	disk := &store.Disk{Received: now, Node: node.fs, Pods: make([]store.PodDisk, 0, len(latest))}
	report := &store.Report{Detailed: true, Node: store.Sample{Detail: node.Detail}, Traffic: compactTraffic(node.network, noStart)}
	report.Pods = make([]store.PodCounters, 0, len(latest))
	report.Containers = make([]store.ContainerSample, 0, items-len(latest))
	byName := func(a, b *podDetails) int { return store.ComparePods(a.Namespace, a.Name, b.Namespace, b.Name) }
	for _, pod := range slices.SortedFunc(maps.Values(latest), byName) {
		disk.Pods = append(disk.Pods, pod.PodDisk)
		report.Pods = append(report.Pods, store.PodCounters{Namespace: pod.Namespace, Name: pod.Name, Traffic: pod.traffic})
		report.Containers = append(report.Containers, pod.containers...)
	}
	return disk, report, nil
}

func (p *podStats) details(now time.Time) *podDetails {
	d := &podDetails{
		PodDisk: store.PodDisk{
			Namespace: p.namespace, Name: p.name, EphemeralBytes: p.ephemeral.UsedBytes, EphemeralTime: unixMilli(p.ephemeral.measured),
		},
		started: p.started,
		traffic: compactTraffic(p.network, unixMilli(p.started)),
	}
	slices.SortFunc(p.containers, func(a, b containerStats) int { return strings.Compare(a.name, b.name) })
	slices.SortFunc(p.volumes, func(a, b store.Volume) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range p.containers {
		if validName(c.name) {
			ref := store.ContainerRef{Namespace: d.Namespace, Pod: d.Name, Name: c.name}
			d.containers = append(d.containers, store.ContainerSample{ContainerRef: ref, Sample: store.Sample{Detail: c.Detail}})
			d.Containers = appendContainerDisk(d.Containers, c.name, c.rootfs, c.logs)
		}
	}
	for _, v := range p.volumes {
		d.Volumes = appendVolume(d.Volumes, v, now)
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
