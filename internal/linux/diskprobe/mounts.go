package diskprobe

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// A mount is one line of a mountinfo file; see proc_pid_mountinfo(5).
type mount struct {
	id, parentID uint64
	superblock   uint64
	root, point  string
	fsType       string
	source       string

	parent   *mount // nil at the top of what is visible
	children []*mount
}

// A mountTable is the mounts of one namespace. It does not change once parsed.
type mountTable struct {
	all          []*mount
	byID         map[uint64]*mount
	byPoint      map[string]*mount // the last one mounted there
	bySuperblock map[uint64][]*mount
}

// A mountCache has this process's mount table, and reads it again when the kernel says
// that it has changed. The zero value is ready; its descriptor is closed by the garbage collector.
type mountCache struct {
	mu    sync.Mutex // guards the fields below
	file  *os.File
	table *mountTable
	read  time.Time
}

// tableLife bounds how long a renamed directory goes unnoticed: it changes the table's
// text, and the kernel does not say so.
const tableLife = time.Second

func (c *mountCache) get() (*mountTable, error) {
	const path = "/proc/self/mountinfo"
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file == nil {
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0) // not os.Open: Go's poller would take the events
		if err != nil {
			return nil, fmt.Errorf("open %s: %w", path, err)
		}
		c.file = os.NewFile(uintptr(fd), path)
	}
	changes, err := unix.Poll([]unix.PollFd{{Fd: int32(c.file.Fd()), Events: unix.POLLPRI}}, 0)
	if err == nil && changes == 0 && c.table != nil && time.Since(c.read) < tableLife {
		return c.table, nil
	}
	c.table, c.read = nil, time.Now()
	text, err := os.ReadFile(path)
	if err == nil {
		c.table, err = parseMounts(string(text))
	}
	return c.table, err
}

// hostMounts returns the mounts of process 1, or nil if they are ours or hidden.
func hostMounts() *mountTable {
	ours, _ := os.Readlink("/proc/self/ns/mnt")
	if theirs, err := os.Readlink("/proc/1/ns/mnt"); err != nil || theirs == ours {
		return nil
	}
	text, err := os.ReadFile("/proc/1/mountinfo")
	if err != nil {
		return nil
	}
	table, _ := parseMounts(string(text))
	return table
}

// tables returns every mount table that can be seen.
func (v *view) tables() []*mountTable {
	own, _ := v.mounts() // callers that depend on it have checked
	return slices.DeleteFunc([]*mountTable{own, v.hostMounts()}, func(t *mountTable) bool { return t == nil })
}

func parseMounts(text string) (*mountTable, error) {
	n := strings.Count(text, "\n")
	t := &mountTable{byID: make(map[uint64]*mount, n), byPoint: make(map[string]*mount, n), bySuperblock: make(map[uint64][]*mount, n)}
	for line := range strings.Lines(text) {
		m, ok := parseMount(line)
		if !ok {
			return nil, fmt.Errorf("malformed line in the mount table: %q", line)
		}
		t.all = append(t.all, m)
		t.byID[m.id], t.byPoint[m.point] = m, m
		t.bySuperblock[m.superblock] = append(t.bySuperblock[m.superblock], m)
	}
	for _, m := range t.all {
		if parent := t.byID[m.parentID]; parent != nil && parent != m {
			m.parent, parent.children = parent, append(parent.children, m)
		}
	}
	return t, nil
}

func parseMount(line string) (*mount, bool) {
	// Only the space separates: other white space in a name is not escaped.
	front, back, _ := strings.Cut(line, " - ")
	fields, more := strings.Split(front, " "), strings.Split(back, " ")
	if len(fields) < 6 || len(more) < 3 {
		return nil, false
	}
	id, idErr := strconv.ParseUint(fields[0], 10, 64)
	parent, parentErr := strconv.ParseUint(fields[1], 10, 64)
	superblock, ok := parseNumber(fields[2])
	return &mount{
		id: id, parentID: parent, superblock: superblock,
		root: mounttree.Unescape(fields[3]), point: mounttree.Unescape(fields[4]),
		fsType: more[0], source: mounttree.Unescape(more[1]),
	}, ok && idErr == nil && parentErr == nil
}

// parseNumber reads a device number written as MAJOR:MINOR.
func parseNumber(text string) (uint64, bool) {
	first, second, _ := strings.Cut(text, ":")
	major, majorErr := strconv.ParseUint(first, 10, 32)
	minor, minorErr := strconv.ParseUint(second, 10, 32)
	return unix.Mkdev(uint32(major), uint32(minor)), majorErr == nil && minorErr == nil
}

// device returns the number of the block device that is mounted, or zero.
func (m *mount) device() uint64 {
	if unix.Major(m.superblock) != 0 {
		return m.superblock
	}
	var stat unix.Stat_t // btrfs makes up a number of its own
	if strings.HasPrefix(m.source, "/dev/") && unix.Stat(m.source, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFBLK {
		return stat.Rdev
	}
	return 0
}

// A location is a directory, by whatever path or namespace it is reached.
type location struct {
	superblock uint64
	path       string
}

// location returns the directory that m covers. The copies that propagation makes of
// a mount all have the same.
func (m *mount) location() location {
	const deepestStack = 64 // a table that changed while it was read can have a cycle
	for i := 0; i < deepestStack && m.parent != nil && m.parent.point == m.point; i++ {
		m = m.parent
	}
	if m.parent == nil {
		return location{path: m.point}
	}
	return location{m.parent.superblock, path.Join(m.parent.root, strings.TrimPrefix(m.point, m.parent.point))}
}

// forPod reports whether a kubelet made the mount to give a pod a volume.
func (m *mount) forPod() bool {
	return strings.Contains(m.point, "/volumes/kubernetes.io~") || strings.Contains(m.point, "/volume-subpaths/") || strings.Contains(m.point, "/volumeDevices/")
}

// systemMounts returns the mounts that the operating system lives on. In a container
// /etc/hosts is the one trace of them: it comes from the kubelet's directory.
func (t *mountTable) systemMounts() []*mount {
	var mounts []*mount
	for _, point := range []string{"/", "/boot", "/boot/efi", "/usr", "/var", "/etc/hosts"} {
		if m := t.byPoint[point]; m != nil {
			mounts = append(mounts, m)
		}
	}
	return mounts
}
