package diskprobe

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A container keeps the directory that it was started with, even if the host renames that directory, mounts a disk
// over it or replaces its disk. This file finds such containers by comparing mount tables, in which the kernel
// gives the present name of each mounted directory. Inode numbers would not do: a share may change them at any time,
// and blocks stat(2) while its server is away.

// A VolumeMount is where a container has been given a directory of the host, or a part of it.
type VolumeMount struct {
	// ContainerID is the runtime's ID of the container, which its cgroup is named after.
	ContainerID string
	Point       string
	// SubPath is the part of the directory that the container has been given, or "" for all of it.
	SubPath string
	// IsPrefix is set if only the first directories of the part are known, which are then in SubPath.
	IsPrefix bool
	// Nested are the mount points of the container's other volumes below Point.
	Nested []string
}

// A Backing is the mounts that a directory and its subdirectories are on now. It comes from the mount table alone,
// and its methods touch no share, so a server that hangs blocks none of them.
type Backing struct {
	dir string
	// mounts begins with the mount of the directory itself.
	mounts []*mount
}

// BackingOf returns the Backing of a path without symlinks.
func (inv *Inventory) BackingOf(dir string) (Backing, error) {
	own, err := inv.mounts.get()
	if err != nil {
		return Backing{}, err
	}
	return own.backingOf(dir), nil
}

func (t *mountTable) backingOf(dir string) Backing {
	top := t.visibleAt(dir)
	if top == nil {
		return Backing{}
	}
	b := Backing{dir: dir, mounts: []*mount{top}}
	for _, m := range t.all {
		if m != top && contains(dir, m.point) && !m.forPod() && t.visibleAt(m.point) == m {
			b.mounts = append(b.mounts, m)
		}
	}
	return b
}

// visibleAt returns the mount that an access to a path without symlinks reaches, or nil.
func (t *mountTable) visibleAt(name string) (top *mount) {
	for candidates := t.all; ; candidates = top.children {
		// Of the mounts on one parent, the outermost hides the others.
		var next *mount
		for _, m := range candidates {
			if m.parent == top && contains(m.point, name) && (next == nil || len(m.point) <= len(next.point)) {
				next = m
			}
		}
		if next == nil {
			return top
		}
		top = next
	}
}

// String returns a text that changes whenever one of the mounts is added, removed or replaced.
func (b Backing) String() string {
	var text strings.Builder
	for _, m := range b.mounts {
		fmt.Fprintf(&text, "%d %q %q\n", m.superblock, m.root, m.point)
	}
	return text.String()
}

// MountPointOf returns the mount point of the filesystem that has the directory itself or one of its subdirectories.
func (b Backing) MountPointOf(name string) string {
	var point string
	for _, m := range b.mounts {
		if contains(m.point, name) && len(m.point) > len(point) {
			point = m.point
		}
	}
	return point
}

// Access is how a container uses another directory than the host has at a volume's path.
type Access int

// The results of a comparison.
const (
	// UsesSame means that the container uses the host's directory, or that no difference is known.
	UsesSame Access = iota
	// ReadsOther means that it can only read, and has another filesystem. Renaming a directory is a common way
	// to publish new files, so that is not reported for a reader.
	ReadsOther
	// WritesOther means that it can write to another directory.
	WritesOther
)

// Compare compares the directory with what a container has at its mount of that directory.
func (b Backing) Compare(c Container, v VolumeMount) Access {
	used := c.mounts.byPoint[v.Point]
	if used == nil {
		return UsesSame
	}
	// A share marks a directory as deleted whenever the server gives it another inode number.
	isDeleted := strings.HasSuffix(used.root, deletedSuffix)
	switch {
	case isDeleted && used.isShare() && b.hasFilesystemOf(used):
		return UsesSame
	case !used.readOnly && b.hasReplacedSubPath(c, used, v):
		return WritesOther
	case isDeleted && !used.isShare() && c.hasOtherThanDirectory(v.Point): // An editor deletes a file to save it, and a server its socket.
		return UsesSame
	case b.shows(used, v.Point, v.SubPath == "") && (!isDeleted || v.SubPath != ""):
		return UsesSame
	case !used.readOnly:
		return WritesOther
	case b.hasFilesystemOf(used):
		return UsesSame
	default:
		return ReadsOther
	}
}

// hasReplacedSubPath reports whether the directory that a container has as a subPath has been moved within its volume,
// or deleted. A file counts once it has been written to since, because an editor replaces a file to save it.
// The method cannot tell if the subPath leads through a symlink, to another mount or to a share.
func (b Backing) hasReplacedSubPath(c Container, used *mount, v VolumeMount) bool {
	if v.SubPath == "" || v.IsPrefix || len(b.mounts) == 0 || b.mounts[0].superblock != used.superblock || used.isShare() {
		return false
	}
	isInPlace := strings.EqualFold(used.root, path.Join(b.mounts[0].directoryAt(b.dir), v.SubPath))
	if isInPlace || (c.hasOtherThanDirectory(v.Point) && !b.isWrittenSinceReplaced(c, v)) {
		return false
	}
	dir, err := openBelow(b.dir, v.SubPath, unix.RESOLVE_BENEATH|unix.RESOLVE_NO_XDEV)
	if err != nil {
		return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
	}
	defer dir.Close()
	return true
}

// CompareInside is Compare for a container that has mounted a directory above b. relative leads from that mount to b.
// An empty directory there, such as the bare mount point of a disk that was mounted later, is not in use.
func (b Backing) CompareInside(c Container, v VolumeMount, relative string) Access {
	point := path.Join(v.Point, relative)
	given, used := c.mounts.byPoint[v.Point], c.mounts.visibleAt(point)
	isOtherVolume := slices.ContainsFunc(v.Nested, func(nested string) bool { return contains(nested, point) })
	if given == nil || given.readOnly || used == nil || isOtherVolume || used.fsType == "autofs" || b.shows(used, point, true) {
		return UsesSame
	}
	if !used.isShare() && !c.hasFiles(point) {
		return UsesSame
	}
	return WritesOther
}

// shows reports whether the directory at a path of a container, which is on the mount used, is the directory of b.
// Unless whole is set, it may also be a subdirectory.
func (b Backing) shows(used *mount, name string, whole bool) bool {
	dir := used.directoryAt(name)
	return len(b.mounts) == 0 || slices.ContainsFunc(b.mounts, func(m *mount) bool {
		if m.fsType == "autofs" { // An automount that has expired may stand for any filesystem.
			return m == b.mounts[0] || !whole
		}
		top := m.point
		if m == b.mounts[0] {
			top = b.dir
		}
		// On a filesystem that ignores case, the kernel has the spelling of the first access.
		prefix := m.directoryAt(top)
		isInside := len(prefix) <= len(dir) && strings.EqualFold(dir[:len(prefix)], prefix) && contains(dir[:len(prefix)], dir)
		if !isInside || !isSameFilesystem(m, used) {
			return false
		}
		onHost := path.Join(top, dir[len(prefix):])
		return b.MountPointOf(onHost) == m.point && (!whole || onHost == b.dir)
	})
}

func (b Backing) hasFilesystemOf(used *mount) bool {
	return slices.ContainsFunc(b.mounts, func(m *mount) bool { return isSameFilesystem(m, used) })
}

// deletedSuffix ends the root of a mount whose file or directory has been deleted.
const deletedSuffix = "//deleted"

// directoryAt returns the path in the filesystem of m that a path below its mount point leads to.
func (m *mount) directoryAt(name string) string {
	_, export := m.server()
	return path.Join("/", export, strings.TrimSuffix(m.root, deletedSuffix), strings.TrimPrefix(name, m.point))
}

// server splits the source of a mount. NFS reports the root of every mount as "/", and has the directory in the source.
func (m *mount) server() (name, export string) {
	if !strings.HasPrefix(m.fsType, "nfs") {
		return m.source, ""
	}
	name, export, _ = strings.Cut(m.source, ":/")
	return name, export
}

// isShare reports whether a server or a process provides the files of m.
func (m *mount) isShare() bool {
	kind, _, _ := strings.Cut(m.fsType, ".") // A FUSE filesystem is fuse.NAME.
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "virtiofs", "fuse"}, kind)
}

// isSameFilesystem reports whether two mounts show the same files. A share gets a new superblock when it is mounted again.
func isSameFilesystem(a, b *mount) bool {
	serverA, _ := a.server()
	serverB, _ := b.server()
	return a.superblock == b.superblock || (a.isShare() && a.fsType == b.fsType && serverA == serverB)
}

// HasID reports whether c is the runtime's container with that ID, and not a container that runs inside it.
func (c Container) HasID(id string) bool {
	return id != "" && (strings.Contains(c.cgroups, id+"\n") || strings.Contains(c.cgroups, id+".scope\n"))
}

// hasFiles reports whether a directory of the container exists and has entries.
func (c Container) hasFiles(name string) bool {
	dir, err := openBelow("/proc/"+c.PID+"/root", name, unix.RESOLVE_IN_ROOT)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1) // The error of an empty directory is io.EOF.
	return len(names) > 0
}

// hasOtherThanDirectory reports whether a path of the container is known to be a file, a socket or the like.
func (c Container) hasOtherThanDirectory(name string) bool {
	dir, err := openBelow("/proc/"+c.PID+"/root", name, unix.RESOLVE_IN_ROOT)
	if err != nil {
		return errors.Is(err, unix.ENOTDIR)
	}
	defer dir.Close()
	return false
}

// isWrittenSinceReplaced reports whether a container has written to a regular file that the host no longer has at
// its subPath. Moving or deleting a file sets only its ctime, so the write came later if it was the file's last
// change, or if it is newer than the last change of the replacement.
func (b Backing) isWrittenSinceReplaced(c Container, v VolumeMount) bool {
	used, err := statBelow("/proc/"+c.PID+"/root", v.Point, unix.RESOLVE_IN_ROOT)
	if err != nil || used.Mode&unix.S_IFMT != unix.S_IFREG {
		return false
	}
	if used.Mtim == used.Ctim {
		return true
	}
	replacement, err := statBelow(b.dir, v.SubPath, unix.RESOLVE_BENEATH|unix.RESOLVE_NO_XDEV)
	return err == nil && used.Mtim.Nano() > replacement.Ctim.Nano()
}

// statBelow is lstat(2) for a path whose directory [openBelow] can open.
func statBelow(root, name string, resolve uint64) (stat unix.Stat_t, _ error) {
	dir, err := openBelow(root, path.Dir(name), resolve)
	if err != nil {
		return stat, err
	}
	defer dir.Close()
	err = unix.Fstatat(int(dir.Fd()), path.Base(name), &stat, unix.AT_SYMLINK_NOFOLLOW)
	return stat, err
}

// errNoRoot is returned by openBelow if it cannot open its first argument, as for a container that has exited.
var errNoRoot = errors.New("cannot open the top directory")

// openBelow opens a directory below root, with further flags of openat2(2). It follows no symlink there.
func openBelow(root, name string, resolve uint64) (*os.File, error) {
	top, err := os.OpenFile(root, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, errNoRoot
	}
	defer top.Close()
	how := unix.OpenHow{Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: resolve | unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(int(top.Fd()), name, &how)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}
