// Package cadvisormetrics encodes the kubelet's /metrics/cadvisor endpoint: cgroup metrics under
// cAdvisor's names and labels, on which existing dashboards and alerts depend.
//
// Append is a pure function. Unknown values produce no series. Like the upstream kubelet, the
// package omits the hugetlb, perf event, load average and socket state metrics.
//
// The text is written by hand, because client_golang takes over 40 times the CPU in BenchmarkAppend.
package cadvisormetrics

import (
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// A Machine is the host's capacity and identity.
type Machine struct {
	Cores, MemoryBytes, SwapBytes int64
	MachineID, SystemUUID, BootID string
}

// A Group holds the stats of one cgroup: the root ("/"), all pods, a pod, a sandbox or a container.
type Group struct {
	ID string // cgroup path

	// Set for containers and sandboxes. A sandbox has no Container.
	Name      string // runtime ID
	Image     string // as in the pod spec, or the sandbox's
	Container string // as in the pod spec
	// Set for containers, sandboxes and pods.
	Namespace, Pod string

	Created, Start time.Time // zero if unknown

	Reading   cgroupfs.Reading
	Details   cgroupfs.Details
	Processes cgroupfs.Value
	Files     *Files   // nil if unknown
	Devices   []Device // the devices of Details, with their names
	Disks     []Disk
	Network   []Interface
}

// A Device holds the I/O counters of a block device.
type Device struct {
	Name string // such as /dev/sda
	IO   cgroupfs.DeviceIO
	// Queue is available only for the root cgroup, and nil otherwise.
	Queue *Queue
}

// A Queue holds a block device's request queue counters since boot.
type Queue struct {
	ReadsMerged, WritesMerged uint64
	ReadTime, WriteTime       time.Duration // summed over all requests
	Current                   uint64        // requests in flight
	Busy                      time.Duration // time with any request in flight
	Weighted                  time.Duration // Busy, weighted by the number of requests in flight
}

// A Disk is a cgroup's usage of one filesystem.
type Disk struct {
	Device                    string // such as /dev/sda1; may be empty
	Used, Limit               *uint64
	InodesTotal, InodesUnused *uint64
}

// Files counts the open files of a cgroup's processes.
type Files struct {
	Open, Sockets uint64  // all descriptors, and the sockets among them
	Limit         *uint64 // soft limit of the first process; nil if unknown or unlimited
}

// An Interface holds the counters of a network interface.
type Interface struct {
	Name           string
	Received, Sent Traffic
}

// Traffic counts one direction since the interface was created. Unknown counters are nil.
type Traffic struct{ Bytes, Packets, Errors, Dropped *uint64 }

// Append appends all series to dst in the Prometheus text format.
func Append(dst []byte, machine *Machine, groups []Group) []byte {
	if machine != nil {
		dst = appendMachine(dst, machine)
	}
	labels := make([]string, len(groups))
	for i := range groups {
		labels[i] = groups[i].labels()
	}
	for i := range families {
		f := &families[i]
		start := len(dst)
		dst = appendHeader(dst, f.name, f.kind, f.help)
		w := writer{dst: dst, family: f}
		for j := range groups {
			w.labels = labels[j]
			w.at = groups[j].Reading.Time
			f.write(&w, &groups[j])
		}
		dst = w.dst
		if w.samples == 0 {
			dst = dst[:start] // drop the header of a family without samples
		}
	}
	return dst
}

func appendMachine(dst []byte, m *Machine) []byte {
	labels := appendLabel(nil, "boot_id", m.BootID)
	labels = appendLabel(labels, "machine_id", m.MachineID)
	labels = appendLabel(labels, "system_uuid", m.SystemUUID)

	for _, f := range []struct {
		name, help string
		n          int64
	}{
		{"machine_cpu_cores", "Number of logical CPU cores", m.Cores},
		{"machine_memory_bytes", "Installed memory in bytes", m.MemoryBytes},
		{"machine_swap_bytes", "Swap capacity in bytes", m.SwapBytes},
	} {
		dst = appendHeader(dst, f.name, "gauge", f.help)
		dst = append(dst, f.name...)
		dst = append(dst, '{')
		dst = append(dst, labels...)
		dst = append(dst, "} "...)
		dst = strconv.AppendInt(dst, f.n, 10)
		dst = append(dst, '\n')
	}
	return dst
}

// labels returns the six labels of every series of a group, including empty ones.
func (g *Group) labels() string {
	var b []byte
	for _, l := range [...][2]string{
		{"container", g.Container}, {"id", g.ID}, {"image", g.Image}, {"name", g.Name}, {"namespace", g.Namespace}, {"pod", g.Pod},
	} {
		b = appendLabel(b, l[0], l[1])
	}
	return string(b)
}

// writer writes the samples of one family.
type writer struct {
	dst     []byte
	family  *family
	labels  string    // the current group's encoded labels
	at      time.Time // when the current group was read
	samples int       // number of samples written
}

// value writes a sample. extraLabels contains further labels as name and value pairs.
func (w *writer) value(n float64, extraLabels ...string) {
	w.samples++
	w.dst = append(w.dst, w.family.name...)
	w.dst = append(w.dst, '{')
	w.dst = append(w.dst, w.labels...)
	for i := 0; i+1 < len(extraLabels); i += 2 {
		w.dst = append(w.dst, ',')
		w.dst = appendLabel(w.dst, extraLabels[i], extraLabels[i+1])
	}
	w.dst = append(w.dst, "} "...)

	w.dst = strconv.AppendFloat(w.dst, n, 'g', -1, 64)
	if !w.family.noTimestamp && !w.at.IsZero() {
		w.dst = append(w.dst, ' ')
		w.dst = strconv.AppendInt(w.dst, w.at.UnixMilli(), 10)
	}
	w.dst = append(w.dst, '\n')
}

// known writes v divided by unit, if v is known.
func (w *writer) known(v cgroupfs.Value, unit float64, extraLabels ...string) {
	if v.Known {
		w.value(float64(v.N)/unit, extraLabels...)
	}
}

// pointer writes *n, unless n is nil.
func (w *writer) pointer(n *uint64, extraLabels ...string) {
	if n != nil {
		w.value(float64(*n), extraLabels...)
	}
}

// time writes t in seconds since the Unix epoch, if it is known.
func (w *writer) time(t time.Time) {
	if t.Unix() > 0 {
		w.value(float64(t.UnixMilli()) / 1000)
	}
}

func appendHeader(dst []byte, name, kind, help string) []byte {
	dst = append(dst, "# HELP "...)
	dst = append(dst, name...)
	dst = append(dst, ' ')
	dst = append(dst, help...)

	dst = append(dst, "\n# TYPE "...)
	dst = append(dst, name...)
	dst = append(dst, ' ')
	dst = append(dst, kind...)
	return append(dst, '\n')
}

// appendLabel appends name="value", preceded by a comma if it follows another label.
func appendLabel(dst []byte, name, value string) []byte {
	if n := len(dst); n > 0 && dst[n-1] == '"' {
		dst = append(dst, ',')
	}
	dst = append(dst, name...)
	dst = append(dst, `="`...)
	for i := range len(value) {
		switch c := value[i]; c {
		case '\\', '"':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, '\\', 'n')
		default:
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}

// limit converts a limit to cAdvisor's convention, where 0 means unlimited.
func limit(v cgroupfs.Value) float64 {
	if !v.Known {
		return 0
	}
	return float64(v.N)
}
