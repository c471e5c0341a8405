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

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A mount is one line of a mountinfo file; see proc_pid_mountinfo(5).
type mount struct {
	id, parentID uint64
	// superblock is the device number that identifies the filesystem. All its mounts share it.
	superblock uint64
	// root is the directory of the filesystem that is mounted, and point is where it is mounted.
	root, point string
	fsType      string
	source      string
	readOnly    bool
	options     string // of the superblock

	parent   *mount // nil at the top of what is visible
	children []*mount
}

// A mountTable is the mounts of one namespace. It does not change once parsed.
type mountTable struct {
	all          []*mount
	byID         map[uint64]*mount
	byPoint      map[string]*mount // the last one mounted there
	bySuperblock map[uint64][]*mount
	// public returns the same mounts for other packages.
	public func() mounttable.Table
}

// Mounts returns the mounts of this process's namespace. It reads them only if they may have changed since its last call.
func (inv *Inventory) Mounts() (mounttable.Table, error) {
	table, err := inv.mounts.get()
	if err != nil {
		return mounttable.Table{}, err
	}
	return table.public(), nil
}

// A mountCache has this process's mount table, and reads it again when the kernel says
// that it has changed. The zero value is ready; its descriptor is closed by the garbage collector.
type mountCache struct {
	mu     sync.Mutex // guards the fields below
	file   *os.File
	table  *mountTable
	readAt time.Time
}

// maxTableAge bounds how long a renamed directory or a failed filesystem goes unnoticed. Both change the
// table's text, but the kernel sends no notification for them.
const maxTableAge = time.Second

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
	isUnchanged := err == nil && changes == 0
	isRecent := c.table != nil && time.Since(c.readAt) < maxTableAge
	if isUnchanged && isRecent {
		return c.table, nil
	}
	c.table = nil
	c.readAt = time.Now()
	c.table, err = readMounts(path)
	return c.table, err
}

// hostMounts returns the mounts of process 1, or nil if it is in this namespace or is hidden.
func hostMounts() *mountTable {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	if host, err := os.Readlink("/proc/1/ns/mnt"); err != nil || host == own {
		return nil
	}
	table, _ := readMounts("/proc/1/mountinfo")
	return table
}

func readMounts(path string) (*mountTable, error) {
	infos, err := mounttable.ReadFile(path, nil)
	if err != nil {
		return nil, err
	}
	return newMountTable(infos), nil
}

// tables returns every mount table that can be seen.
func (v *view) tables() []*mountTable {
	own, _ := v.mounts() // callers that depend on it have checked
	return slices.DeleteFunc([]*mountTable{own, v.hostMounts()}, func(t *mountTable) bool { return t == nil })
}

func newMountTable(infos []*mountinfo.Info) *mountTable {
	n := len(infos)
	t := &mountTable{
		byID:         make(map[uint64]*mount, n),
		byPoint:      make(map[string]*mount, n),
		bySuperblock: make(map[uint64][]*mount, n),
		public:       sync.OnceValue(func() mounttable.Table { return mounttable.NewTable(infos) }),
	}
	for _, info := range infos {
		m := &mount{
			id:         uint64(info.ID),
			parentID:   uint64(info.Parent),
			superblock: unix.Mkdev(uint32(info.Major), uint32(info.Minor)),
			root:       info.Root,
			point:      info.Mountpoint,
			fsType:     info.FSType,
			source:     info.Source,
			readOnly:   slices.Contains(strings.Split(info.Options, ","), "ro"),
			options:    info.VFSOptions,
		}
		t.all = append(t.all, m)
		t.byID[m.id] = m
		t.byPoint[m.point] = m
		t.bySuperblock[m.superblock] = append(t.bySuperblock[m.superblock], m)
	}

	for _, m := range t.all {
		if parent := t.byID[m.parentID]; parent != nil && parent != m {
			m.parent = parent
			parent.children = append(parent.children, m)
		}
	}
	return t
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
	// The superblock of btrfs has a number that belongs to no device, so the mount's source is used.
	var stat unix.Stat_t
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

// location returns the directory that m covers. All copies that propagation makes of a mount have
// the same location.
func (m *mount) location() location {
	const deepestStack = 64 // a table that changed while it was read can have a cycle
	// If several mounts are stacked on one mount point, the lowest mount covers the directory.
	for i := 0; i < deepestStack && m.parent != nil && m.parent.point == m.point; i++ {
		m = m.parent
	}
	if m.parent == nil {
		return location{path: m.point}
	}
	return location{m.parent.superblock, path.Join(m.parent.root, strings.TrimPrefix(m.point, m.parent.point))}
}

// forPod reports whether a kubelet created the mount to give a pod a volume.
func (m *mount) forPod() bool {
	return slices.ContainsFunc([]string{"/volumes/kubernetes.io~", "/volume-subpaths/", "/volumeDevices/", "/plugins/kubernetes.io/"},
		func(part string) bool { return strings.Contains(m.point, part) })
}

// systemMounts returns the mounts that the operating system lives on. In a container, only
// /etc/hosts shows the host's system disk, because that file is mounted from the kubelet's directory.
func (t *mountTable) systemMounts() []*mount {
	var mounts []*mount
	for _, point := range []string{"/", "/boot", "/boot/efi", "/usr", "/var", "/etc/hosts"} {
		if m := t.byPoint[point]; m != nil {
			mounts = append(mounts, m)
		}
	}
	return mounts
}
