// Package claimdata is the only way to read, replace, rename or release the data of a standalone
// node's claims, whether the node is running or stopped. The import test enforces that.
//
// A restore changes no claim unless it can change all. After a crash a claim has all of its old data or
// all of its new, or is a partly written raw device, which no pod or backup can read. The users of a
// directory are found by what containers have mounted, not by claim names, which also finds the pods of
// other claims, nodes and clusters.
//
// A pod can create any name in its volume, so the package acts only on records outside the volume; see
// stagerecord.go and internalpaths.go.
//
// Every operation passes the same checks:
//
//	locate.go     the file server responds, the disk is mounted (see package presence), and the record names the claim
//	links.go      the path has no symlink that a container may have created
//	recover.go    no swap is unfinished
//	rawwrite.go   no raw device is partly written
//	podmounts.go  for a read, its containers write to that directory, and not to a former one
//	neighbors.go  what else is inside the volume, and who else uses its directory
//	exported.go   whether a cluster may be using it
//
// The operations are:
//
//	mountcheck.go  the kubelet mounts a volume
//	findings.go    the node's status reports what those checks have found
//	instant.go     volumes are read as of one instant: into a tar stream (read.go) or a repository (store.go)
//	plan.go        a restore or an import checks all its volumes, and changes nothing
//	replace.go     it writes the new data beside the old, and commit.go swaps them
//	copy.go        the new data comes from another volume of the node
//	clone.go      a new claim starts as a copy of another, also in a cluster
//	retain.go      the old data stays on its own filesystem, until expire.go or the provisioner erases it
//	hide.go        containers must not reach that data
//	replaced.go    an operator lists or erases it
//	evict.go       older data in the trash makes room for a restore
//	undo.go        the old data is swapped back
//	pools.go       an operator takes a directory over, moves a pool, or uninstalls the node
//	unbind.go      an operator deletes a PersistentVolume that has no data
//
// A Gate is safe for concurrent use. A Session, through which a command reads and replaces data, is
// not. ExpireTrash and the probes of file servers start goroutines, which they abandon if a filesystem hangs.
package claimdata

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// Config describes a node's storage. All paths are absolute.
type Config struct {
	// Owner identifies the node to its pools. Its Root is the node's root directory, and its StateDir
	// also contains the records of mounts.
	Owner dirpool.Node
	// Classes are the directory classes, by name. DefaultClass is the one for a volume whose own class
	// no longer exists.
	Classes      map[string]dirpool.Class
	DefaultClass string
	// DefaultPool may contain volumes even if no class uses it any longer.
	DefaultPool dirpool.Pool
	// Command is the command line that runs holdfast for this node. The commands that error messages
	// suggest begin with it.
	Command shellword.Line
	// PodsDir is the kubelet's directory of pods, and PodLogsDir is the directory of their logs.
	PodsDir    string
	PodLogsDir string
	// ExportedFile lists the PersistentVolumes that were exported to a cluster.
	ExportedFile string
	// LinksFile records the owner's symlinks.
	LinksFile string
	// SnapshotDir contains the node's snapshots.
	SnapshotDir string
	// OtherNodes has the root directories of the other nodes on this host, by ID.
	OtherNodes map[string]string
	// ConfineDir, if set, takes the place of the host's root directory for the volumes that are in no
	// pool, so that the node writes nothing outside its own root directory.
	ConfineDir string
	// WaitForDisks makes a pod wait while the disk of its volume, or a disk below its hostPath, is not mounted.
	// Otherwise that is only a warning.
	WaitForDisks bool
	// EvictionThreshold is as in [ondemand.Config].
	EvictionThreshold func(size int64) int64
}

// A Gate guards the data of one node's claims.
type Gate struct {
	// Disks has the records of where the node's directories were last seen. The paths that it takes are confined.
	Disks *presence.Checker

	cfg          Config
	inventory    *diskprobe.Inventory // has the mount table
	trashChanged notify.Signal

	mu       sync.Mutex          // guards the field below
	findings map[string]findings // by claim or host directory
}

// serverTimeout is how long a file server may take to respond. Its disks may have to spin up first.
const serverTimeout = time.Minute

// New returns a Gate. It touches no volume.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg, inventory: diskprobe.New(), trashChanged: notify.NewSignal(), findings: map[string]findings{}}
	g.Disks = presence.New(presence.Config{
		Dir:     filepath.Join(cfg.Owner.StateDir, "mounts"),
		RootDir: cfg.Owner.Root,
		Managed: append(g.managedDirs(), cfg.Owner.Root),
		Wait:    cfg.WaitForDisks,
		HasData: g.hasData,
	}, &presence.Prober{Timeout: serverTimeout, Mounts: g.inventory.Mounts})
	return g
}

// mounts returns the mount table, for a caller to which every path may count as local if that cannot be read.
func (g *Gate) mounts() mounttable.Table {
	mounts, _ := g.Disks.Mounts()
	return mounts
}

// managedDirs returns the pools, and the root directories of the other nodes.
func (g *Gate) managedDirs() []string {
	dirs := slices.Collect(maps.Values(g.cfg.OtherNodes))
	for _, pool := range g.pools() {
		dirs = append(dirs, string(pool))
	}
	return dirs
}

// pools returns every directory that may contain directory volumes, sorted.
func (g *Gate) pools() []dirpool.Pool {
	pools := []dirpool.Pool{g.cfg.DefaultPool}
	for _, class := range g.cfg.Classes {
		pools = append(pools, class.Pool())
	}
	slices.Sort(pools)
	return slices.Compact(pools)
}

// class returns the directory class that serves a StorageClass, or else the default one.
func (g *Gate) class(storageClass string) dirpool.Class {
	for name, class := range g.cfg.Classes {
		if name == storageClass || slices.Contains(class.Aliases, storageClass) {
			return class
		}
	}
	return g.cfg.Classes[g.cfg.DefaultClass]
}

// classOfPool returns the name of the first class whose pool is dir, or "".
func (g *Gate) classOfPool(dir string) string {
	for _, name := range slices.Sorted(maps.Keys(g.cfg.Classes)) {
		if g.cfg.Classes[name].Pool() == dirpool.Pool(filepath.Clean(dir)) {
			return name
		}
	}
	return ""
}

// trashPeriod returns how long the replaced data of a claim of that StorageClass is retained.
func (g *Gate) trashPeriod(storageClass string) time.Duration {
	if period := g.class(storageClass).TrashPeriod; period != nil {
		return period.Duration
	}
	return ondemand.DefaultTrashPeriod
}

// tenancy returns the node as the rules for the ownership of volumes see it.
func (g *Gate) tenancy() lifecycle.Node {
	return lifecycle.Node{Standalone: true, ID: g.cfg.Owner.ID, New: g.cfg.Owner.New}
}

// confine returns the path that the node uses in place of a path of the host.
func (g *Gate) confine(path string) string {
	if g.cfg.ConfineDir == "" || fspath.Within(path, g.cfg.Owner.Root) {
		return path
	}
	for _, pool := range g.pools() {
		if fspath.Within(path, string(pool)) {
			return path
		}
	}
	return filepath.Join(g.cfg.ConfineDir, path)
}

// ConfinePod returns the path that a pod gets in place of a path of the host, and whether it may only
// read that. ownData indicates that the pod expects its own data there, not a part of the host.
func (g *Gate) ConfinePod(path string, ownData bool) (_ string, readOnly bool) {
	confined := g.confine(path)
	if confined == path {
		return path, false
	}
	if _, err := os.Stat(path); err == nil && !ownData {
		return path, true
	}
	// A path that does not exist is confined too, because the kubelet or the runtime may create it.
	_ = os.MkdirAll(filepath.Dir(confined), 0o755) // If this fails, the mount reports an error.
	return confined, false
}

// AddMounts adds the records of a backup, so that a volume which is not restored waits for its disk.
func (g *Gate) AddMounts(records []presence.Record) error {
	for _, r := range records {
		if g.confine(r.Path) != r.Path {
			continue
		}
		if err := g.Disks.Restore(r); err != nil {
			return err
		}
	}
	return nil
}
