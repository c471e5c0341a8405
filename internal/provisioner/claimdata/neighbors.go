package claimdata

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// An enclave is something inside a volume that is not the claim's data. A backup omits it, and a
// restore leaves it unchanged.
type enclave struct {
	// path is relative to the volume's top directory. It is "." if the whole volume is the enclave.
	path string
	// description is a noun phrase for messages, such as "a backup".
	description string
	// claim is set if the enclave is the directory of another claim. A backup does not omit such a
	// directory.
	claim string
	// isMount is set if the enclave is another mount.
	isMount bool
	// isForeign is set if the enclave is in [Target.Foreign].
	isForeign bool
}

func mountAt(path string) enclave {
	return enclave{path: path, description: "another mount", isMount: true}
}

// enclaves returns the directories of nodes, and the backups, that are inside dir or are dir.
func (g *Gate) enclaves(dir string, backups []string) (found []enclave) {
	mounts := g.mounts()
	add := func(path, description string) {
		relative, inside := fspath.Rel(mounts.Resolve(path), dir)
		isKnown := slices.ContainsFunc(found, func(e enclave) bool { return fspath.Within(relative, e.path) })
		if path != "" && inside && !isKnown {
			found = append(found, enclave{path: relative, description: description})
		}
	}
	add(g.cfg.Owner.Root, "the node's root directory")
	for _, id := range slices.Sorted(maps.Keys(g.cfg.OtherNodes)) {
		add(g.cfg.OtherNodes[id], "the root directory of another node")
	}

	for _, pool := range g.pools() {
		add(string(pool), "a pool of directory volumes")
	}
	add(g.cfg.SnapshotDir, "the directory of the node's snapshots")
	for _, file := range backups {
		add(file, "a backup")
	}
	return found
}

// notInBackup describes the enclave of an excluded path.
const notInBackup = "omitted from backups"

// excludedIn returns those of the relative paths that exist in dir. A backup follows no symlink, so it has not
// omitted what a symlink leads to.
func excludedIn(dir string, paths []string) (found []enclave) {
	for _, relative := range paths {
		path := filepath.Join(dir, relative)
		isPresent := exists(path) && fspath.Real(filepath.Dir(path)) == filepath.Dir(path)
		if filepath.IsLocal(relative) && (isPresent || isDevice(dir)) {
			found = append(found, enclave{path: relative, description: notInBackup})
		}
	}
	return found
}

// shows reports whether a mount of path shows any of dir. A mount of the host's root directory does not count,
// because its purpose is to inspect the host.
func shows(path, dir string) bool {
	return path != "/" && (fspath.Within(path, dir) || fspath.Within(dir, path))
}

// mountsIn returns the mount points below dir.
func (g *Gate) mountsIn(dir string) (found []enclave, _ error) {
	mounts, err := g.Disks.Mounts()
	if err != nil {
		return nil, err
	}
	for _, m := range mounts.All {
		relative, inside := fspath.Rel(m.Mountpoint, dir)
		mount := mountAt(relative)
		if inside && relative != "." && !slices.Contains(found, mount) {
			found = append(found, mount)
		}
	}
	return found, nil
}

// outermost drops the enclaves that are inside other enclaves. If several have the same path, it
// retains the first.
func outermost(all []enclave) (outer []enclave) {
	for i, e := range all {
		covered := false
		for j, other := range all {
			isEarlierDuplicate := other.path == e.path && j < i
			isParent := other.path != e.path && fspath.Within(e.path, other.path)
			covered = covered || isEarlierDuplicate || isParent
		}
		if !covered {
			outer = append(outer, e)
		}
	}
	return outer
}

// treeOf returns the tree at dir without its enclaves.
func treeOf(dir string, enclaves []enclave) treetar.Tree {
	return treetar.Tree{Dir: dir, Foreign: enclavePaths(enclaves)}
}

func enclavePaths(enclaves []enclave) (paths []string) {
	for _, e := range enclaves {
		paths = append(paths, e.path)
	}
	return paths
}

// A neighbor is another claim whose directory overlaps that of a volume.
type neighbor struct {
	claim string
	dir   string // without symlinks
	label string
}

func (n neighbor) description() string {
	if filepath.IsAbs(n.claim) {
		return "a volume of its own"
	}
	return "the directory of claim " + n.claim
}

// neighbors returns the other claims whose directories are dir, inside it or above it. A directory
// that is reached through a bind mount is not recognized here, but [Gate.writers] finds its pods. more adds to
// the volumes of the session.
func (s *Session) neighbors(v *Volume, dir string, more ...*Volume) (found []neighbor) {
	mounts := s.mounts()
	for _, other := range slices.Concat(s.volumes, more) {
		if other.Claim == v.Claim {
			continue
		}
		// Volumes in pools never overlap each other, and most nodes have no other kind of volume.
		if other.Kind == Directory && v.Kind == Directory {
			continue
		}
		n := neighbor{other.Claim, mounts.Resolve(s.pathOf(other)), other.Label()}
		overlaps := fspath.Within(n.dir, dir) || fspath.Within(dir, n.dir)
		if overlaps && !slices.Contains(found, n) {
			found = append(found, n)
		}
	}
	return found
}

// pathOf returns the directory or device of a volume on this node, without any check.
func (g *Gate) pathOf(v *Volume) string {
	if v.Kind == Directory {
		return g.poolOf(v).Path(v.dirName())
	}
	return g.confine(v.Path)
}

// poolsNear returns the pools that may be on the same filesystem as dir. It touches none of them.
func (g *Gate) poolsNear(dir string) []dirpool.Pool {
	mounts := g.mounts()
	return slices.DeleteFunc(g.pools(), func(pool dirpool.Pool) bool {
		remote := mounts.RemotePointOf(mounts.Resolve(string(pool)))
		return remote != "" && !fspath.Within(dir, remote)
	})
}

// A writer is a container that can write to a volume.
type writer struct {
	diskprobe.Container
	// own indicates that the container is in a pod of this node.
	own bool
	// name is NAMESPACE/NAME of that pod, if it is known.
	name string
}

func (w writer) String() string {
	switch {
	case w.own:
		return fmt.Sprintf("pod %s, which has it mounted at %s", cmp.Or(w.name, w.Pod), w.Point)
	case w.Pod != "":
		return fmt.Sprintf("a pod of another node or cluster on this host (process %s has it mounted at %s)", w.PID, w.Point)
	default:
		return fmt.Sprintf("a container on this host (process %s has it mounted at %s)", w.PID, w.Point)
	}
}

// writers returns the containers on this host that can write to dir. It omits a container that can
// write only below the paths in except, which are relative to dir.
func (g *Gate) writers(dir string, except []string) ([]writer, error) {
	return g.writersAmong(diskprobe.Containers(), dir, except)
}

// writersOfPart is writers for the paths only in dir, or for all of dir if there are none.
func (g *Gate) writersOfPart(dir string, only, except []string) (found []writer, _ error) {
	if len(only) == 0 {
		return g.writers(dir, except)
	}
	all := diskprobe.Containers()
	for _, path := range only {
		var inside []string
		for _, excepted := range except {
			if relative, ok := fspath.Rel(excepted, path); ok {
				inside = append(inside, relative)
			}
		}
		writers, err := g.writersAmong(all, filepath.Join(dir, path), inside)
		if err != nil {
			return nil, err
		}
		found = append(found, writers...)
	}
	return found, nil
}

func (g *Gate) writersAmong(all []diskprobe.Container, dir string, except []string) ([]writer, error) {
	containers, err := g.inventory.Writers(all, dir, except)
	if err != nil {
		return nil, fmt.Errorf("find the users of %s: %w", dir, err)
	}
	writers := make([]writer, len(containers))
	for i, c := range containers {
		writers[i] = writer{Container: c, own: g.hasPod(c.Pod), name: g.podName(c.Pod)}
		// A copy of the node has pods with the same UIDs, which differ only in their cgroups.
		for id := range g.cfg.OtherNodes {
			if c.InCgroup("holdfast-" + id) {
				writers[i].own = false
			}
		}
	}
	return writers, nil
}

// hasPod reports whether the node's kubelet has set up the pod with that UID.
func (g *Gate) hasPod(uid string) bool {
	if uid == "" {
		return false
	}
	_, err := os.Lstat(filepath.Join(g.cfg.PodsDir, uid))
	return err == nil
}

// podName returns NAMESPACE/NAME of the node's pod with that UID, or "". It reads the name from the
// pod's log directory, which is available even if the API is not.
func (g *Gate) podName(uid string) string {
	entries, _ := os.ReadDir(g.cfg.PodLogsDir) // Without a name, messages show the UID.
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), "_"+uid); ok {
			return strings.Replace(name, "_", "/", 1)
		}
	}
	return ""
}
