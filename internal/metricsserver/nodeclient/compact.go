package nodeclient

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// Assert that absent numbers need no conversion.
const _ = uint(resourcemetrics.Absent-store.Unknown) + uint(store.Unknown-resourcemetrics.Absent)

var errLongName = errors.New("a name is longer than Kubernetes allows")

// readCompact reads the compact form, which Holdfast's kubelet sends in place of Prometheus text (see package
// resourcemetrics). That form is sorted and has each name once, so it needs no [roster].
func readCompact(body io.Reader, b *reportBuilder) error {
	buffer := bytes.NewBuffer(b.text[:0])
	if _, err := buffer.ReadFrom(body); err != nil {
		return err
	}
	text := buffer.String() // All names in the report are substrings of text.
	*b.roster = roster{}
	b.Containers = b.Containers[:0]

	var size diskSize
	node, err := resourcemetrics.DecodeCompact(text, maxItems, func(pod *resourcemetrics.Pod) error {
		size.pods++
		size.containers += len(pod.Containers)
		size.volumes += len(pod.Volumes)
		if size.pods+size.containers+size.volumes > maxItems {
			return tooManyItems()
		}
		return b.addCompact(pod)
	})
	if err != nil {
		return err
	}

	b.Detailed = true
	b.scrapeError = node.Failed
	const noStart = 0 // A node has no start time.
	b.Node = compactSample(&node.Usage, noStart, b.now)
	b.Traffic = compactTraffic(node.Traffic, noStart)
	b.Disk = func() *store.Disk { return compactDisk(text, size, time.Now()) }
	return nil
}

func (b *reportBuilder) addCompact(pod *resourcemetrics.Pod) error {
	valid := validName(pod.Namespace) && validName(pod.Name)
	b.Pods = append(b.Pods, store.PodCounters{
		Namespace: pod.Namespace,
		Name:      pod.Name,
		Traffic:   compactTraffic(pod.Traffic, pod.Start),
		Activity:  compactActivity(pod.Activity, pod.Start),
	})
	for i := range pod.Containers {
		c := &pod.Containers[i]
		valid = valid && validName(c.Name)
		if c.Usage.CPU > 0 || c.Usage.WorkingSet > 0 {
			ref := store.ContainerRef{Namespace: pod.Namespace, Pod: pod.Name, Name: c.Name}
			b.Containers = append(b.Containers, store.ContainerSample{ContainerRef: ref, Sample: compactSample(&c.Usage, c.Start, b.now)})
		}
	}
	if !valid {
		return errLongName
	}
	return nil
}

func compactSample(u *resourcemetrics.Usage, start, now int64) store.Sample {
	return store.Sample{
		Counter: store.Counter{Time: cmp.Or(u.Time, now), CPU: max(u.CPU, 0)},
		Start:   start, Memory: u.WorkingSet, Swap: u.Swap,
		Detail: store.Detail{
			RSS:      max(u.RSS, 0),
			Pressure: store.Pressure{CPU: compactStall(u.CPUStall), Memory: compactStall(u.MemoryStall), IO: compactStall(u.IOStall)},
		},
	}
}

func compactStall(s resourcemetrics.Stall) store.Stall {
	const always = 100_00 // 100%, in hundredths of a percent
	if min(s.Some, s.Full) < 0 || max(s.Some, s.Full) > always {
		return store.Stall{}
	}
	return store.Stall{Some: uint16(s.Some), Full: uint16(s.Full), Known: true}
}

func compactTraffic(t resourcemetrics.Traffic, start int64) store.Traffic {
	if t.Time == 0 || min(t.Rx, t.Tx) < 0 {
		return store.Traffic{}
	}
	return store.Traffic{Time: t.Time, Start: start, Rx: t.Rx, Tx: t.Tx}
}

func compactActivity(a resourcemetrics.Activity, start int64) store.ActivityCounters {
	if a.Time == 0 {
		return store.ActivityCounters{}
	}
	return store.ActivityCounters{Time: a.Time, Start: start, Read: a.Read, Written: a.Written, Periods: a.Periods, Throttled: a.Throttled}
}

// A diskSize counts the elements of a Disk, so that each kind takes one allocation.
type diskSize struct{ pods, containers, volumes int }

// compactDisk decodes the storage usage in a body that readCompact has accepted.
func compactDisk(body string, size diskSize, now time.Time) *store.Disk {
	disk := &store.Disk{Received: now, Pods: make([]store.PodDisk, 0, size.pods)}
	containers := make([]store.ContainerDisk, 0, size.containers)
	volumes := make([]store.Volume, 0, size.volumes)
	node, _ := resourcemetrics.DecodeCompact(body, maxItems, func(pod *resourcemetrics.Pod) error {
		// Each pod appends to the unused rest of the two allocations.
		containers = containers[len(containers):]
		volumes = volumes[len(volumes):]
		for i := range pod.Containers {
			c := &pod.Containers[i]
			containers = appendContainerDisk(containers, c.Name, c.RootfsBytes, c.LogsBytes)
		}
		for _, v := range pod.Volumes {
			volumes = appendVolume(volumes, store.Volume{Name: v.Name, Claim: v.Claim, Timestamp: time.UnixMilli(v.Time), Filesystem: store.Filesystem(v.Filesystem)}, now)
		}
		disk.Pods = append(disk.Pods, store.PodDisk{
			Namespace: pod.Namespace, Name: pod.Name, EphemeralBytes: pod.EphemeralBytes, EphemeralTime: pod.EphemeralTime,
			Containers: containers, Volumes: volumes,
		})
		return nil
	})
	disk.Node = store.Filesystem(node.Filesystem)
	return disk
}
