package diskprobe

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// ReaderRoot is the source of the root filesystem of Holdfast's own sandboxes. Their processes see all mounts
// of the host, but write to no volume.
const ReaderRoot = "holdfast-reader"

// A Container is a process with a root directory of its own that has a directory mounted.
type Container struct {
	PID string
	// Pod is the UID of its pod, or "" if it is in none.
	Pod string
	// Point is the mount point in the container. It shows the directory, a part of the directory, or
	// a parent.
	Point string

	cgroups string // the content of /proc/PID/cgroup
	mounts  *mountTable
	readAt  time.Time
}

// InCgroup reports whether the container is below a cgroup of that name, under either cgroup driver.
func (c Container) InCgroup(name string) bool {
	slice := strings.ReplaceAll(name, "-", "_") + ".slice"
	return strings.Contains(c.cgroups, "/"+name+"/") || strings.Contains(c.cgroups, "/"+slice+"/")
}

// Writers returns those of some containers that can write to the directory at path. They are
// found by their mounts, whichever claim, node or engine they belong to. except lists paths
// relative to path: a container whose mounts are all within those paths is not returned.
//
// A mount of a parent directory counts only in a pod, because other sandboxed programs have many such
// mounts. A mount of the host's whole root directory does not count, nor do the mounts that come with it.
//
// It has no timeout, and touches no other volume.
func (inv *Inventory) Writers(containers []Container, path string, except []string) ([]Container, error) {
	v := inv.newView()
	dir, err := v.locate(path, false)
	if err != nil {
		return nil, err
	}
	root, err := url.PathUnescape(dir.Identity.Root)
	if err != nil {
		return nil, err
	}
	own, err := v.mounts()
	if err != nil {
		return nil, err
	}
	written := region{location{dir.Identity.Superblock, root}, except}
	var writers []Container
	for _, c := range containers {
		if m := writableMount(written, c.mounts, own, c.Pod != ""); m != nil {
			c.Point = m.point
			writers = append(writers, c)
		}
	}
	return writers, nil
}

// A region is a directory without some relative paths inside it.
type region struct {
	location
	except []string
}

func (r region) contains(path string) bool {
	for _, excepted := range r.except {
		if contains(filepath.Join(r.path, excepted), path) {
			return false
		}
	}
	return contains(r.path, path)
}

// Containers returns the containers on this host with their present mounts, from one process of each mount namespace.
func Containers() []Container { return new(ContainerCache).List() }

// A ContainerCache serves a caller that lists the containers once for each of many volumes. The zero value is ready
// for use, and is safe for concurrent use.
type ContainerCache struct {
	known sync.Map // of Container, by process and mount namespace
	last  atomic.Pointer[listing]
}

type listing struct {
	containers []Container
	at         time.Time
}

// Recent is List for a caller that needs no container which has started within the last second. It spares
// most searches of the processes. The result must not be modified.
func (cache *ContainerCache) Recent() []Container {
	if last := cache.last.Load(); last != nil && time.Since(last.at) < maxTableAge {
		return last.containers
	}
	now := time.Now()
	containers := cache.List()
	cache.last.Store(&listing{containers, now})
	return containers
}

// List is [Containers], except that a container's mounts may be a second old. It finds each new container immediately.
func (cache *ContainerCache) List() (found []Container) {
	ownRoot, err := os.Stat("/")
	if err != nil {
		return nil
	}
	seen := map[string]bool{"": true}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is well-formed
	for _, process := range processes {
		namespace, _ := os.Readlink(process + "/ns/mnt")
		if seen[namespace] {
			continue
		}
		root, err := os.Stat(process + "/root")
		if err != nil || os.SameFile(root, ownRoot) {
			continue // the process has exited, or is no container
		}
		c, err := cache.read(process, namespace)
		if err != nil {
			continue
		}
		seen[namespace] = true
		if top := c.mounts.byPoint["/"]; top == nil || top.source != ReaderRoot {
			found = append(found, c)
		}
	}
	return found
}

// read returns the container of a process, which is named by its directory in /proc.
func (cache *ContainerCache) read(process, namespace string) (Container, error) {
	known, _ := cache.known.Load(process + namespace)
	if c, ok := known.(Container); ok && time.Since(c.readAt) < maxTableAge {
		return c, nil
	}
	table, err := readMounts(process + "/mountinfo")
	if err != nil {
		return Container{}, err
	}
	cgroups, _ := os.ReadFile(process + "/cgroup")
	c := Container{PID: filepath.Base(process), Pod: podOfCgroup(string(cgroups)), cgroups: string(cgroups), mounts: table, readAt: time.Now()}
	cache.known.Store(process+namespace, c)
	return c, nil
}

// writableMount returns a mount of a container through which it can write to dir, or nil. own is the
// table of the host.
func writableMount(dir region, container, own *mountTable, countParents bool) *mount {
	for _, m := range container.bySuperblock[dir.superblock] {
		isPart := dir.contains(m.root)
		isParent := countParents && contains(m.root, dir.path)
		if !isPart && !isParent {
			continue
		}
		volume := requestedMount(m, own)
		isRootFilesystem := volume.parent == nil
		isHostRoot := showsSameDirectory(volume, own.byPoint["/"])
		if !isRootFilesystem && !isHostRoot && !volume.readOnly {
			return m
		}
	}
	return nil
}

// requestedMount returns the mount that a container was given on purpose: either m, or the recursive bind
// mount that brought m with it. A recursive bind mount brings copies of the mounts below its source,
// and leaves those copies writable.
func requestedMount(m *mount, own *mountTable) *mount {
	const deepestNesting = 64 // a table that changed while it was read can have a cycle
	for range deepestNesting {
		if m.parent == nil || !own.hasMountAt(m.superblock, m.location()) {
			break
		}
		m = m.parent
	}
	return m
}

// hasMountAt reports whether the filesystem with that superblock is mounted on the directory covered.
func (t *mountTable) hasMountAt(superblock uint64, covered location) bool {
	for _, m := range t.bySuperblock[superblock] {
		if m.location() == covered {
			return true
		}
	}
	return false
}

func showsSameDirectory(a, b *mount) bool {
	return b != nil && a.superblock == b.superblock && a.root == b.root
}

// podCgroup matches the name of a pod's cgroup. The systemd driver writes "_" for "-", and the UID of
// a static pod has neither.
var podCgroup = regexp.MustCompile(`[/-]pod([0-9a-f][0-9a-f_-]{30,34}[0-9a-f])\b`)

// podOfCgroup returns the UID of the innermost pod in the content of /proc/PID/cgroup, or "".
func podOfCgroup(cgroups string) string {
	for line := range strings.Lines(cgroups) {
		if matches := podCgroup.FindAllStringSubmatch(line, -1); matches != nil {
			return strings.ReplaceAll(matches[len(matches)-1][1], "_", "-")
		}
	}
	return ""
}
