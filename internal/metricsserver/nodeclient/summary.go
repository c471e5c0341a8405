package nodeclient

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// maxObjectBytes limits the node, or one pod, in a Summary. Only one is decoded at a time.
	maxObjectBytes = 512 << 10
	// maxElements is like maxItems, but also counts ignored elements such as volumes without a
	// claim. The limit matters because the three bytes of "{}," decode to an element of a hundred bytes.
	maxElements = 5 * maxItems
)

var errObjectTooLarge = fixedLimit("the Summary of the node, or of one pod, is larger than %d KiB", maxObjectBytes>>10)

// The types below are the used parts of a Summary, the kubelet's response at /stats/summary. The whole is
// defined in k8s.io/kubelet/pkg/apis/stats/v1alpha1.
type (
	objectRef struct{ namespace, name string }

	nodeStats struct {
		store.Sample
		network resourcemetrics.Traffic
		fs      store.Filesystem
	}
	podStats struct {
		objectRef
		started    time.Time
		network    resourcemetrics.Traffic
		ephemeral  fsStats
		containers []containerStats
		volumes    []store.Volume
	}
	containerStats struct {
		store.Sample
		name         string
		rootfs, logs int64 // used bytes
	}
	fsStats struct {
		store.Filesystem
		measured time.Time
	}
)

func (r objectRef) valid() bool { return validName(r.namespace) && validName(r.name) }

// readSummary returns a Summary's node, and calls each for every pod in turn. each must not retain the pod or
// its slices.
func readSummary(body io.Reader, each func(*podStats) error) (nodeStats, error) {
	node := nodeStats{Sample: noSample(), fs: unknownFilesystem()}
	limited := &limitedReader{body, maxObjectBytes, errObjectTooLarge}
	s := &jsonScanner{body: limited}
	switch first := s.peek(); {
	case errors.Is(s.err, io.EOF):
		return node, failure(v1alpha1.EmptyBody, "the response is empty")
	case s.err == nil && first != '{':
		return node, errors.New("the response is not a JSON object")
	}

	var pod podStats
	elements := 0
	for key := range s.members {
		limited.left = maxObjectBytes
		switch string(key) {
		case "node":
			node.read(s)
		case "pods":
			for range s.elements {
				limited.left = maxObjectBytes
				pod.read(s)
				elements += 1 + len(pod.containers) + len(pod.volumes)
				if elements > maxElements {
					return node, tooManyItems()
				}
				if err := each(&pod); err != nil {
					return node, err
				}
			}
		}
	}

	if errors.Is(s.err, io.EOF) {
		s.err = io.ErrUnexpectedEOF
	}
	if s.err != nil {
		return node, fmt.Errorf("read the Summary: %w", s.err)
	}
	return node, nil
}

func readSummaryUsage(body io.Reader, b *reportBuilder) error {
	node, err := readSummary(body, func(pod *podStats) error {
		for _, c := range pod.containers {
			s, err := b.container(store.ContainerRef{Namespace: pod.namespace, Pod: pod.name, Name: c.name}, resourcemetrics.Fingerprint{})
			if errors.Is(err, errUnusable) {
				continue
			} else if err != nil {
				return err
			}
			// A pod that was recreated under its name may be listed twice.
			if c.Start >= s.Start {
				*s = c.Sample
				s.Time = cmp.Or(s.Time, b.now)
			}
		}
		return nil
	})
	b.Node = node.Sample
	b.Node.Time = cmp.Or(node.Time, b.now)
	return err
}

// read ignores the node's start time, which may be the start of the kubelet, not of the node's counter.
func (n *nodeStats) read(s *jsonScanner) {
	for key := range s.members {
		switch string(key) {
		case "network":
			n.network = readNetwork(s)
		case "fs":
			n.fs = readFilesystem(s).Filesystem
		default:
			readSampleMember(s, key, &n.Sample)
		}
	}
}

// read replaces p, and reuses its slices.
func (p *podStats) read(s *jsonScanner) {
	*p = podStats{ephemeral: fsStats{Filesystem: unknownFilesystem()}, containers: p.containers[:0], volumes: p.volumes[:0]}
	for key := range s.members {
		switch string(key) {
		case "podRef":
			p.objectRef = readRef(s)
		case "startTime":
			p.started = s.time()
		case "network":
			p.network = readNetwork(s)
		case "ephemeral-storage":
			p.ephemeral = readFilesystem(s)
		case "containers":
			p.containers = appendElements(s, p.containers, readContainer)
		case "volume":
			p.volumes = appendElements(s, p.volumes, readVolume)
		}
	}
}

// appendElements appends the elements of an array to list, up to a length of maxItems.
func appendElements[T any](s *jsonScanner, list []T, read func(*jsonScanner) T) []T {
	for range s.elements {
		list = append(list, read(s))
		if len(list) > maxItems {
			s.fail(tooManyItems())
		}
	}
	return list
}

func readRef(s *jsonScanner) (ref objectRef) {
	for key := range s.members {
		switch string(key) {
		case "namespace":
			ref.namespace = s.text()
		case "name":
			ref.name = s.text()
		}
	}
	return ref
}

func readContainer(s *jsonScanner) containerStats {
	c := containerStats{Sample: noSample(), rootfs: store.Unknown, logs: store.Unknown}
	for key := range s.members {
		switch string(key) {
		case "name":
			c.name = s.text()
		case "startTime":
			c.Start = unixMilli(s.time())
		case "rootfs":
			c.rootfs = readMemberAmount(s, "usedBytes")
		case "logs":
			c.logs = readMemberAmount(s, "usedBytes")
		default:
			readSampleMember(s, key, &c.Sample)
		}
	}
	return c
}

// readSampleMember reads a member that nodes and containers have in common. It leaves other members unread.
func readSampleMember(s *jsonScanner, key []byte, sample *store.Sample) {
	switch string(key) {
	case "cpu":
		for key := range s.members {
			switch string(key) {
			case "time":
				sample.Time = unixMilli(s.time())
			case "usageCoreNanoSeconds":
				nanoseconds, _ := s.unsigned()
				sample.CPU = int64(nanoseconds & math.MaxInt64)
			case "psi":
				sample.Pressure.CPU = readStall(s)
			}
		}
	case "memory":
		for key := range s.members {
			switch string(key) {
			case "workingSetBytes":
				sample.Memory = readAmount(s)
			case "rssBytes":
				sample.RSS = max(readAmount(s), 0)
			case "psi":
				sample.Pressure.Memory = readStall(s)
			}
		}
	case "io":
		for key := range s.members {
			if string(key) == "psi" {
				sample.Pressure.IO = readStall(s)
			}
		}
	case "swap":
		sample.Swap = readMemberAmount(s, "swapUsageBytes")
	}
}

func readStall(s *jsonScanner) store.Stall {
	stall := store.Stall{Known: s.peek() == '{'}
	for key := range s.members {
		switch string(key) {
		case "some":
			stall.Some = readAvg60(s)
		case "full":
			stall.Full = readAvg60(s)
		}
	}
	return stall
}

func readAvg60(s *jsonScanner) (hundredths uint16) {
	for key := range s.members {
		if string(key) == "avg60" {
			hundredths = resourcemetrics.Hundredths(s.float())
		}
	}
	return hundredths
}

// readNetwork returns the traffic of the default interface. The upstream kubelet reports that only if its name is
// eth0. Otherwise the result is the sum of the network cards, or the traffic of the only interface.
func readNetwork(s *jsonScanner) resourcemetrics.Traffic {
	t := resourcemetrics.Traffic{Rx: store.Unknown, Tx: store.Unknown}
	rx, tx := int64(store.Unknown), int64(store.Unknown)
	for key := range s.members {
		switch string(key) {
		case "time":
			t.Time = unixMilli(s.time())
		case "rxBytes":
			t.Rx = readAmount(s)
		case "txBytes":
			t.Tx = readAmount(s)
		case "interfaces":
			if t.Rx == store.Unknown { // Kubelets write the list last, so it is skipped if it is not needed.
				rx, tx = readInterfaces(s)
			}
		}
	}
	if t.Rx == store.Unknown && t.Tx == store.Unknown {
		t.Rx, t.Tx = rx, tx
	}
	return t
}

// readInterfaces returns the bytes that stand in for those of a default interface, or store.Unknown.
func readInterfaces(s *jsonScanner) (rx, tx int64) {
	var interfaces, cards int
	var lastRx, lastTx int64
	for range s.elements {
		var name string
		lastRx, lastTx = store.Unknown, store.Unknown
		for key := range s.members {
			switch string(key) {
			case "name":
				name = s.text()
			case "rxBytes":
				lastRx = readAmount(s)
			case "txBytes":
				lastTx = readAmount(s)
			}
		}
		interfaces++
		if isNetworkCard(name) && min(lastRx, lastTx) >= 0 {
			cards++
			rx += lastRx
			tx += lastTx
		}
	}

	switch {
	case cards > 0:
		return rx, tx
	case interfaces == 1:
		return lastRx, lastTx
	default:
		return store.Unknown, store.Unknown
	}
}

// isNetworkCard reports whether the kernel, udev or biosdevname gives that name to hardware. The traffic of bonds,
// bridges, VLANs and tunnels passes through such an interface too, and must not count twice.
func isNetworkCard(name string) bool {
	isVLAN := strings.Contains(name, ".")
	return !isVLAN && slices.ContainsFunc([]string{"eth", "en", "em", "wl", "ww", "ib"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func readVolume(s *jsonScanner) store.Volume {
	var name, claim string
	fs := fsStats{Filesystem: unknownFilesystem()}
	for key := range s.members {
		switch string(key) {
		case "name":
			name = s.text()
		case "pvcRef":
			claim = readRef(s).name
		default:
			fs.readMember(s, key)
		}
	}

	// The upstream kubelet writes 0 for what it has not measured, such as all but the capacity of a raw block volume.
	if fs.UsedBytes == 0 && fs.AvailableBytes == 0 {
		fs.UsedBytes, fs.AvailableBytes = store.Unknown, store.Unknown
		fs.CapacityBytes = cmp.Or(fs.CapacityBytes, store.Unknown)
	}
	if fs.InodesUsed == 0 && fs.InodesFree == 0 {
		fs.InodesUsed, fs.InodesFree = store.Unknown, store.Unknown
		fs.Inodes = cmp.Or(fs.Inodes, store.Unknown)
	}
	return store.Volume{Name: name, Claim: claim, Timestamp: fs.measured, Filesystem: fs.Filesystem}
}

func readFilesystem(s *jsonScanner) fsStats {
	fs := fsStats{Filesystem: unknownFilesystem()}
	for key := range s.members {
		fs.readMember(s, key)
	}
	return fs
}

func (f *fsStats) readMember(s *jsonScanner, key []byte) {
	switch string(key) {
	case "time":
		f.measured = s.time()
	case "usedBytes":
		f.UsedBytes = readAmount(s)
	case "capacityBytes":
		f.CapacityBytes = readAmount(s)
	case "availableBytes":
		f.AvailableBytes = readAmount(s)
	case "inodesUsed":
		f.InodesUsed = readAmount(s)
	case "inodes":
		f.Inodes = readAmount(s)
	case "inodesFree":
		f.InodesFree = readAmount(s)
	}
}

func unknownFilesystem() store.Filesystem {
	return store.Filesystem{
		UsedBytes: store.Unknown, CapacityBytes: store.Unknown, AvailableBytes: store.Unknown,
		InodesUsed: store.Unknown, Inodes: store.Unknown, InodesFree: store.Unknown,
	}
}

// readAmount reads a number of bytes or inodes. It returns store.Unknown for null, and for a number beyond
// int64.
func readAmount(s *jsonScanner) int64 {
	n, ok := s.unsigned()
	if !ok || n > math.MaxInt64 {
		return store.Unknown
	}
	return int64(n)
}

// readMemberAmount reads an object, and returns the amount in its named member, or store.Unknown.
func readMemberAmount(s *jsonScanner, name string) int64 {
	amount := int64(store.Unknown)
	for key := range s.members {
		if string(key) == name {
			amount = readAmount(s)
		}
	}
	return amount
}

// unixMilli returns 0 for a time that is missing or before 1970.
func unixMilli(t time.Time) int64 { return max(t.UnixMilli(), 0) }
