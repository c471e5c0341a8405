package nodeclient

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/scrapestatus"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// maxObjectBytes limits the node, or one pod, in a Summary. No more is in memory at a time.
const maxObjectBytes = 512 << 10

// The types below are the parts of k8s.io/kubelet/pkg/apis/stats/v1alpha1 that are used.
// Decoding the rest, with its many timestamps, would be most of the work.
type (
	objectRef struct{ Namespace, Name string }

	usageStats struct {
		Name      string
		StartTime time.Time
		CPU       struct {
			Time                 time.Time
			UsageCoreNanoSeconds uint64
		}
		Memory struct{ WorkingSetBytes uint64 }
		Swap   struct{ SwapUsageBytes *uint64 }
	}
	podUsageStats struct {
		PodRef     objectRef
		Containers []usageStats
	}

	usedStats struct{ UsedBytes *uint64 }
	fsStats   struct {
		UsedBytes, CapacityBytes, AvailableBytes *uint64
		InodesUsed, Inodes, InodesFree           *uint64
	}
	podDiskStats struct {
		PodRef     objectRef
		StartTime  time.Time
		Ephemeral  usedStats `json:"ephemeral-storage"`
		Containers []struct {
			Name         string
			Rootfs, Logs usedStats
		}
		Volume []struct {
			fsStats
			Name   string
			Time   time.Time
			PVCRef objectRef
		}
	}
)

// readSummary decodes a Summary's node into node, and calls each for one pod after the other.
func readSummary[Pod any](body io.Reader, node any, each func(*Pod) error) error {
	limited := &limitedReader{body, maxObjectBytes}
	decoder := json.NewDecoder(limited)
	if token, err := decoder.Token(); errors.Is(err, io.EOF) {
		return failure(scrapestatus.EmptyBody, "the answer is empty")
	} else if token != json.Delim('{') {
		return cmp.Or(err, errors.New("the answer is not a JSON object"))
	}
	for decoder.More() {
		limited.left = maxObjectBytes
		key, err := decoder.Token()
		if err != nil {
			return err
		}
		switch key {
		case "node":
			err = decoder.Decode(node)
		case "pods":
			err = readArray(decoder, func(pod *Pod) error {
				limited.left = maxObjectBytes
				return each(pod)
			})
		default:
			err = decoder.Decode(new(json.RawMessage))
		}
		if err != nil {
			return fmt.Errorf("read %q of the Summary: %w", key, err)
		}
	}
	_, err := decoder.Token()
	return err
}

func readArray[T any](decoder *json.Decoder, each func(*T) error) error {
	if token, err := decoder.Token(); token == nil {
		return err
	} else if token != json.Delim('[') {
		return errors.New("not an array")
	}
	for decoder.More() {
		var element T
		if err := decoder.Decode(&element); err != nil {
			return err
		}
		if err := each(&element); err != nil {
			return err
		}
	}
	_, err := decoder.Token()
	return err
}

func (r objectRef) valid() bool { return validName(r.Namespace) && validName(r.Name) }

func readSummaryUsage(body io.Reader, b *reportBuilder) error {
	var node usageStats
	err := readSummary(body, &node, func(pod *podUsageStats) error {
		for i := range pod.Containers {
			c := &pod.Containers[i]
			if !pod.PodRef.valid() || !validName(c.Name) {
				continue
			}
			s, err := b.container([]byte(pod.PodRef.Namespace), []byte(pod.PodRef.Name), []byte(c.Name))
			if err != nil {
				return err
			}
			// A pod that was recreated under its name may be listed twice.
			if sample := c.sample(b.now); sample.Start >= s.Start {
				*s = sample
			}
		}
		return nil
	})
	b.Node = node.sample(b.now)
	b.Node.Start = 0 // it may be the kubelet's, not the counter's
	return err
}

func (u *usageStats) sample(now int64) store.Sample {
	return store.Sample{
		Counter: store.Counter{Time: cmp.Or(max(u.CPU.Time.UnixMilli(), 0), now), CPU: int64(u.CPU.UsageCoreNanoSeconds & math.MaxInt64)},
		Start:   max(u.StartTime.UnixMilli(), 0),
		Memory:  max(figure(&u.Memory.WorkingSetBytes), 0),
		Swap:    figure(u.Swap.SwapUsageBytes),
	}
}

func readSummaryDisk(body io.Reader, now time.Time) (*store.Disk, error) {
	type instance struct {
		store.PodDisk
		started time.Time
	}
	var (
		node   struct{ Fs fsStats }
		latest = map[objectRef]instance{}
		items  int
	)
	err := readSummary(body, &node, func(pod *podDiskStats) error {
		disk := pod.disk(now)
		if items += 1 + len(disk.Containers) + len(disk.Volumes); items > maxItems {
			return tooManyItems()
		}
		if pod.PodRef.valid() && !pod.StartTime.Before(latest[pod.PodRef].started) {
			latest[pod.PodRef] = instance{disk, pod.StartTime}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	disk := &store.Disk{Received: now, Node: node.Fs.filesystem(), Pods: make([]store.PodDisk, 0, len(latest))}
	for _, pod := range latest {
		disk.Pods = append(disk.Pods, pod.PodDisk)
	}
	slices.SortFunc(disk.Pods, func(a, b store.PodDisk) int { return store.ComparePods(a.Namespace, a.Name, b.Namespace, b.Name) })
	return disk, nil
}

func (p *podDiskStats) disk(now time.Time) store.PodDisk {
	d := store.PodDisk{Namespace: p.PodRef.Namespace, Name: p.PodRef.Name, EphemeralBytes: figure(p.Ephemeral.UsedBytes)}
	for _, c := range p.Containers {
		rootfs, logs := figure(c.Rootfs.UsedBytes), figure(c.Logs.UsedBytes)
		if sum := max(rootfs, 0) + max(logs, 0); validName(c.Name) && max(rootfs, logs) != store.Unknown && sum >= 0 {
			d.Containers = append(d.Containers, store.ContainerDisk{Name: c.Name, EphemeralBytes: sum})
		}
	}
	for _, v := range p.Volume {
		if !validName(v.Name) || !validName(v.PVCRef.Name) {
			continue
		}
		if v.Time.Unix() <= 0 || v.Time.After(now) {
			v.Time = now
		}
		d.Volumes = append(d.Volumes, store.Volume{Name: v.Name, Claim: v.PVCRef.Name, Timestamp: v.Time.UTC(), Filesystem: v.filesystem()})
	}
	slices.SortFunc(d.Containers, func(a, b store.ContainerDisk) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Volumes, func(a, b store.Volume) int { return strings.Compare(a.Name, b.Name) })
	return d
}

func (f *fsStats) filesystem() store.Filesystem {
	return store.Filesystem{
		UsedBytes: figure(f.UsedBytes), CapacityBytes: figure(f.CapacityBytes), AvailableBytes: figure(f.AvailableBytes),
		InodesUsed: figure(f.InodesUsed), Inodes: figure(f.Inodes), InodesFree: figure(f.InodesFree),
	}
}

func figure(n *uint64) int64 {
	if n == nil || *n > math.MaxInt64 {
		return store.Unknown
	}
	return int64(*n)
}
