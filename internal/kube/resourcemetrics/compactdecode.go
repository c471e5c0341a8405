package resourcemetrics

import (
	"errors"
	"math"
)

// Absent is the value of a number that the compact form lacks. An absent time is zero.
const Absent = -1

// ErrMalformed is returned for a body that is not in the compact form.
var ErrMalformed = errors.New("the compact resource metrics are malformed")

// The records of the compact form; see CompactType. Times are Unix milliseconds. Strings share the
// memory of the body.
type (
	// A Node is the node itself.
	Node struct {
		Failed     bool // the kubelet could not collect everything
		Usage      Usage
		Traffic    Traffic
		Filesystem Filesystem
	}
	// A Pod is a pod with its containers and persistent volumes.
	Pod struct {
		Namespace, Name string
		Start           int64
		Traffic         Traffic
		EphemeralBytes  int64
		Containers      []Container
		Volumes         []Volume
		Activity        Activity
		EphemeralTime   int64 // when the oldest part of EphemeralBytes was measured
	}
	// A Container is the latest instance of a container.
	Container struct {
		Name                   string
		Start                  int64
		Usage                  Usage
		RootfsBytes, LogsBytes int64
	}
	// A Volume is a mounted claim.
	Volume struct {
		Name, Claim string
		Time        int64
		Filesystem  Filesystem
	}
	// Usage is cumulative CPU time in core-nanoseconds, memory in bytes, and pressure.
	Usage struct {
		Time, CPU, WorkingSet, Swap, RSS int64
		CPUStall, MemoryStall, IOStall   Stall
	}
	// A Stall is pressure stall information, in hundredths of a percent of the last minute.
	Stall struct{ Some, Full int64 }
	// Traffic is the cumulative bytes of the default network interface.
	Traffic struct{ Time, Rx, Tx int64 }
	// Activity is the cumulative bytes that a pod has read from disks and written to them, and the CPU
	// periods of its containers that have a limit, with those in which they were throttled.
	Activity struct{ Time, Read, Written, Periods, Throttled int64 }
	// A Filesystem is the usage of a filesystem.
	Filesystem struct{ UsedBytes, CapacityBytes, AvailableBytes, InodesUsed, Inodes, InodesFree int64 }
)

// DecodeCompact returns the node in a body, and calls each for every pod in order. The same Pod is
// reused for every call. It stops at the first error. A body is malformed if a pod has more than maxItems
// containers, or more than maxItems volumes.
func DecodeCompact(body string, maxItems int, each func(*Pod) error) (Node, error) {
	d := decoder{rest: body}
	after := d.open()
	node := Node{Failed: d.number() > 0}
	d.base = d.number()
	node.Usage = d.usage()
	node.Traffic = d.traffic()
	node.Filesystem = d.filesystem()
	d.rest = after

	pod := new(Pod)
	for d.rest != "" {
		d.pod(pod, maxItems)
		if d.malformed {
			break
		}
		if err := each(pod); err != nil {
			return Node{}, err
		}
	}

	if d.malformed || d.base < 0 {
		return Node{}, ErrMalformed
	}
	return node, nil
}

// A decoder reads the compact form; see CompactType. Its methods return no errors, but set malformed.
type decoder struct {
	rest      string // the unread part of the innermost open record
	base      int64  // the node's time in Unix milliseconds
	malformed bool
}

// uvarint returns zero at the end of a record.
func (d *decoder) uvarint() (n uint64) {
	for i := 0; i < len(d.rest) && i < 10; i++ {
		b := d.rest[i]
		n |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			d.rest = d.rest[i+1:]
			return n
		}
	}
	d.malformed = d.malformed || d.rest != ""
	d.rest = ""
	return 0
}

func (d *decoder) number() int64 {
	if n := d.uvarint(); n > 0 {
		return int64((n - 1) & math.MaxInt64)
	}
	return Absent
}

func (d *decoder) time() int64 {
	n := d.number()
	if n == Absent {
		return 0
	}
	before := (n >> 1) ^ -(n & 1) // This undoes the zigzag encoding.
	return max(d.base-before, 0)
}

func (d *decoder) string() (s string) {
	size := d.uvarint()
	if size > uint64(len(d.rest)) {
		d.malformed = true
		d.rest = ""
		return ""
	}
	s = d.rest[:size]
	d.rest = d.rest[size:]
	return s
}

// open enters a record or list. The caller leaves it by assigning the result to rest, which skips
// any unknown fields.
func (d *decoder) open() (after string) {
	record := d.string()
	after = d.rest
	d.rest = record
	return after
}

// require marks the body as malformed unless ok.
func (d *decoder) require(ok bool) { d.malformed = d.malformed || !ok }

// pod replaces p, the previous pod, with the next one.
func (d *decoder) pod(p *Pod, maxItems int) {
	afterPod := d.open()
	namespace := d.string()
	name := d.string()
	// Pods must be sorted by namespace and name. An empty namespace repeats that of the previous pod.
	if namespace == "" {
		d.require(p.Namespace != "" && name > p.Name)
		namespace = p.Namespace
	} else {
		d.require(namespace > p.Namespace && name != "")
	}

	*p = Pod{Namespace: namespace, Name: name, Containers: p.Containers[:0], Volumes: p.Volumes[:0]}
	p.Start = d.time()
	p.Traffic = d.traffic()
	p.EphemeralBytes = d.number()

	afterList := d.open()
	for previous := ""; d.rest != "" && !d.malformed; {
		after := d.open()
		c := Container{d.string(), d.time(), d.usage(), d.number(), d.number()}
		d.require(c.Name > previous && len(p.Containers) < maxItems)
		p.Containers = append(p.Containers, c)
		previous = c.Name
		d.rest = after
	}
	d.rest = afterList

	afterList = d.open()
	for previous := ""; d.rest != "" && !d.malformed; {
		after := d.open()
		v := Volume{d.string(), d.string(), d.time(), d.filesystem()}
		d.require(v.Name > previous && len(p.Volumes) < maxItems)
		p.Volumes = append(p.Volumes, v)
		previous = v.Name
		d.rest = after
	}
	d.rest = afterList

	p.Activity = d.activity()
	p.EphemeralTime = d.time()
	d.rest = afterPod
}

func (d *decoder) usage() Usage {
	after := d.open()
	u := Usage{d.time(), d.number(), d.number(), d.number(), d.number(), d.stall(), d.stall(), d.stall()}
	d.rest = after
	return u
}

func (d *decoder) stall() Stall { return Stall{d.number(), d.number()} }

func (d *decoder) traffic() Traffic {
	after := d.open()
	t := Traffic{d.time(), d.number(), d.number()}
	d.rest = after
	return t
}

func (d *decoder) activity() Activity {
	after := d.open()
	a := Activity{d.time(), d.number(), d.number(), d.number(), d.number()}
	d.rest = after
	return a
}

func (d *decoder) filesystem() Filesystem {
	after := d.open()
	fs := Filesystem{d.number(), d.number(), d.number(), d.number(), d.number(), d.number()}
	d.rest = after
	return fs
}
