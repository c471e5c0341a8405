package resourcemetrics

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// CompactType is the media type of the compact form, which a client requests from /metrics/resource
// with an Accept header. It contains what a metrics server needs of both the text format and the kubelet's
// Summary API, in a thirtieth of their size.
//
// The form is a sequence of records: the node, and then its pods, sorted by namespace and name.
//
//	node       = failed:number time:number usage traffic filesystem
//	pod        = namespace:string name:string start:time traffic ephemeral:number [container] [volume] activity ephemeralTime:time
//	container  = name:string start:time usage rootfs:number logs:number
//	volume     = name:string claim:string time filesystem
//	usage      = time cpu:number workingSet:number swap:number rss:number stall×3 (CPU, memory, I/O)
//	traffic    = time rx:number tx:number
//	activity   = time read:number written:number periods:number throttled:number
//	filesystem = used:number capacity:number available:number inodesUsed:number inodes:number inodesFree:number
//	stall      = some:number full:number (avg60, in hundredths of a percent)
//
// Strings, records and [lists], which are sorted by name, begin with their length in bytes as a
// uvarint. stall is not a record. A number is a uvarint of its value plus one. A time is a number:
// the zigzag-encoded milliseconds before the node's time, which is in Unix milliseconds. Zero means
// absent, and so does the end of a record, so fields can be appended without a new media type. An
// empty namespace repeats the previous one.
const CompactType = "application/vnd.holdfast.resource-metrics.v1"

// AppendCompact is like Append for the compact form. If several pods or containers have one name, it
// includes only the last to start. It includes only volumes that have a claim. The keys of
// activity are pod UIDs.
func AppendCompact(dst []byte, summary *stats.Summary, activity map[string]Activity, failed bool) []byte {
	summary = cmp.Or(summary, &stats.Summary{})
	e := encoder{buf: dst}
	node := &summary.Node
	if node.CPU != nil {
		e.base = max(node.CPU.Time.UnixMilli(), 0)
	}

	e.record(func() {
		if failed {
			e.number(1)
		} else {
			e.absent()
		}
		e.number(uint64(e.base))
		e.usage(node.CPU, node.Memory, node.Swap, node.IO)
		e.traffic(node.Network)
		e.filesystem(node.Fs)
	})
	namespace := ""
	for _, pod := range latest(summary.Pods, podKey) {
		e.record(func() {
			e.pod(pod, namespace)
			if a, ok := activity[pod.PodRef.UID]; ok {
				e.activity(a)
			} else {
				e.absent()
			}
			e.time(orZero(pod.EphemeralStorage).Time.Time)
		})
		namespace = pod.PodRef.Namespace
	}
	return e.buf
}

// A key orders the elements of a list.
type key struct {
	namespace, name string
	time            time.Time
}

func podKey(p *stats.PodStats) key { return key{p.PodRef.Namespace, p.PodRef.Name, p.StartTime.Time} }

func containerKey(c *stats.ContainerStats) key { return key{name: c.Name, time: c.StartTime.Time} }

func volumeKey(v *stats.VolumeStats) key { return key{name: v.Name, time: v.Time.Time} }

// latest returns the latest element of each name, sorted.
func latest[T any](all []T, keyOf func(*T) key) []*T {
	sorted := make([]*T, len(all))
	for i := range all {
		sorted[i] = &all[i]
	}
	byName := func(a, b key) int {
		return cmp.Or(strings.Compare(a.namespace, b.namespace), strings.Compare(a.name, b.name))
	}
	slices.SortFunc(sorted, func(x, y *T) int {
		a := keyOf(x)
		b := keyOf(y)
		return cmp.Or(byName(a, b), b.time.Compare(a.time))
	})
	return slices.CompactFunc(sorted, func(x, y *T) bool { return byName(keyOf(x), keyOf(y)) == 0 })
}

// An encoder appends the compact form to buf; see CompactType.
type encoder struct {
	buf  []byte
	base int64 // the node's time in Unix milliseconds, to which all other times are relative
	used int   // the length of buf without trailing absent fields
}

func (e *encoder) absent() { e.buf = append(e.buf, 0) }

// number appends a number modulo 2^63, so an overflow looks like a counter reset. The CPU counter of a
// node with 400 busy cores overflows within a year.
func (e *encoder) number(n uint64) {
	e.buf = binary.AppendUvarint(e.buf, (n&math.MaxInt64)+1)
	e.used = len(e.buf)
}

func (e *encoder) optional(n *uint64) {
	if n == nil {
		e.absent()
		return
	}
	e.number(*n)
}

func (e *encoder) time(t time.Time) {
	if t.Unix() <= 0 {
		e.absent()
		return
	}
	before := e.base - t.UnixMilli()
	zigzag := (before << 1) ^ (before >> 63)
	e.number(uint64(zigzag))
}

func (e *encoder) string(s string) {
	e.buf = binary.AppendUvarint(e.buf, uint64(len(s)))
	e.buf = append(e.buf, s...)
	e.used = len(e.buf)
}

// record calls fields to append the content of a record, and inserts the length before that content.
func (e *encoder) record(fields func()) {
	start := len(e.buf)
	fields()

	e.buf = e.buf[:max(e.used, start)] // Absent fields at the end of a record are omitted.
	var buffer [binary.MaxVarintLen64]byte
	prefix := binary.AppendUvarint(buffer[:0], uint64(len(e.buf)-start))
	e.buf = slices.Insert(e.buf, start, prefix...)
	e.used = len(e.buf)
}

func (e *encoder) pod(p *stats.PodStats, previousNamespace string) {
	if p.PodRef.Namespace == previousNamespace {
		e.string("")
	} else {
		e.string(p.PodRef.Namespace)
	}

	e.string(p.PodRef.Name)
	e.time(p.StartTime.Time)
	e.traffic(p.Network)
	e.usedBytes(p.EphemeralStorage)
	e.record(func() {
		for _, c := range latest(p.Containers, containerKey) {
			e.record(func() { e.container(c) })
		}
	})
	e.record(func() {
		for _, v := range latest(p.VolumeStats, volumeKey) {
			if v.PVCRef != nil {
				e.record(func() { e.volume(v) })
			}
		}
	})
}

func (e *encoder) container(c *stats.ContainerStats) {
	e.string(c.Name)
	e.time(c.StartTime.Time)
	e.usage(c.CPU, c.Memory, c.Swap, c.IO)
	e.usedBytes(c.Rootfs)
	e.usedBytes(c.Logs)
}

func (e *encoder) volume(v *stats.VolumeStats) {
	e.string(v.Name)
	e.string(v.PVCRef.Name)
	e.time(v.Time.Time)
	e.filesystem(&v.FsStats)
}

// orZero returns what p points to, or the zero value.
func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

func (e *encoder) usage(cpuStats *stats.CPUStats, memoryStats *stats.MemoryStats, swap *stats.SwapStats, io *stats.IOStats) {
	cpu := orZero(cpuStats)
	memory := orZero(memoryStats)
	e.record(func() {
		e.time(cpu.Time.Time)
		e.optional(cpu.UsageCoreNanoSeconds)
		e.optional(memory.WorkingSetBytes)
		e.optional(orZero(swap).SwapUsageBytes)
		e.optional(memory.RSSBytes)
		e.stall(cpu.PSI)
		e.stall(memory.PSI)
		e.stall(orZero(io).PSI)
	})
}

func (e *encoder) stall(psi *stats.PSIStats) {
	if psi == nil {
		e.absent()
		e.absent()
		return
	}
	e.number(uint64(Hundredths(psi.Some.Avg60)))
	e.number(uint64(Hundredths(psi.Full.Avg60)))
}

// Hundredths converts a percentage to hundredths of a percent, from 0 to 10,000.
func Hundredths(percent float64) uint16 {
	if percent > 0 { // false for NaN too
		return uint16(math.Round(100 * min(percent, 100)))
	}
	return 0
}

func (e *encoder) traffic(n *stats.NetworkStats) {
	e.record(func() {
		if n != nil && n.RxBytes != nil && n.TxBytes != nil {
			e.time(n.Time.Time)
			e.number(*n.RxBytes)
			e.number(*n.TxBytes)
		}
	})
}

func (e *encoder) activity(a Activity) {
	e.record(func() {
		e.time(time.UnixMilli(a.Time))
		for _, n := range [...]int64{a.Read, a.Written, a.Periods, a.Throttled} {
			if n == Absent {
				e.absent()
			} else {
				e.number(uint64(n))
			}
		}
	})
}

func (e *encoder) usedBytes(fs *stats.FsStats) { e.optional(orZero(fs).UsedBytes) }

func (e *encoder) filesystem(fsStats *stats.FsStats) {
	fs := orZero(fsStats)
	e.record(func() {
		for _, n := range [...]*uint64{fs.UsedBytes, fs.CapacityBytes, fs.AvailableBytes, fs.InodesUsed, fs.Inodes, fs.InodesFree} {
			e.optional(n)
		}
	})
}
