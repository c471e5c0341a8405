package diskprobe

import (
	"fmt"
	"path"
	"strings"
	"sync"
)

// A HostView finds the directories that a container has mounted from the host, and that the host has since
// replaced. The host's unmount of the directory, or of one above it, does not propagate to the container, which
// keeps the old filesystem for as long as it runs.
//
// It compares mount tables, so it needs no access to the host's files, and a hung filesystem does not block it.
// It is safe for concurrent use.
type HostView struct {
	hostTable string

	mu sync.Mutex // guards seenAt
	// seenAt has the path at which the host had the container's directory when they were first compared.
	// That is hostDir itself, unless it contains a symlink.
	seenAt map[hostMount]string
}

// A hostMount is a directory of the host, and its path in the container.
type hostMount struct{ hostDir, mountDir string }

// NewHostView returns a HostView that reads the host's mountinfo file at hostTable.
func NewHostView(hostTable string) *HostView {
	return &HostView{hostTable: hostTable, seenAt: map[hostMount]string{}}
}

// Check returns an error if mountDir was the host's hostDir at an earlier call, and no longer is. Without
// the mount tables it returns nil.
func (v *HostView) Check(hostDir, mountDir string) error {
	m := hostMount{path.Clean(hostDir), path.Clean(mountDir)}
	// A mount that propagates between the reads of the two tables makes them differ once.
	for range 2 {
		own, errOwn := readMounts("/proc/self/mountinfo")
		host, errHost := readMounts(v.hostTable)
		if errOwn != nil || errHost != nil || !v.isReplaced(own, host, m) {
			return nil // nothing is known to be replaced
		}
	}
	return fmt.Errorf("the host has unmounted or replaced %s, but this container still has the old directory", hostDir)
}

func (v *HostView) isReplaced(own, host *mountTable, m hostMount) bool {
	dir, ok := own.directoryAt(m.mountDir)
	if !ok {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.seenAt[m] == "" {
		v.seenAt[m] = host.pathOf(dir, m.hostDir)
		return false
	}
	now, ok := host.directoryAt(v.seenAt[m])
	return ok && now != dir
}

// directoryAt returns the directory at a path without symlinks. That is unknown on an automount point, whose
// disk may only be idle.
func (t *mountTable) directoryAt(name string) (_ location, ok bool) {
	var candidates []*mount
	for _, m := range t.all {
		if m.parent == nil {
			candidates = append(candidates, m)
		}
	}

	// Of the mounts on one parent, the outermost hides the others.
	var top *mount
	for {
		var outermost *mount
		for _, m := range candidates {
			if contains(m.point, name) && (outermost == nil || len(m.point) < len(outermost.point)) {
				outermost = m
			}
		}
		if outermost == nil {
			break
		}
		top, candidates = outermost, outermost.children
	}
	if top == nil || top.fsType == "autofs" {
		return location{}, false
	}
	return location{top.superblock, path.Join(top.root, strings.TrimPrefix(name, top.point))}, true
}

// pathOf returns a path of a directory, which is preferred if that leads there, or "" if it has none.
func (t *mountTable) pathOf(dir location, preferred string) string {
	paths := []string{preferred}
	for _, m := range t.bySuperblock[dir.superblock] {
		if contains(m.root, dir.path) && !m.forPod() {
			paths = append(paths, path.Join(m.point, strings.TrimPrefix(dir.path, m.root)))
		}
	}
	for _, name := range paths {
		if found, ok := t.directoryAt(name); ok && found == dir {
			return name
		}
	}
	return ""
}
