// Package volumecache stores the last observed state of a node's local volumes: their PVs and
// StorageClasses, which the populator writes, and the entries of the discovery directories, which
// the discoverer writes. Volumes are keyed by host path.
//
// A Cache is safe for concurrent use. Its arguments and results are shared and must not be
// modified.
package volumecache

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// A Scan is the result of scanning all discovery directories.
type Scan struct {
	// Settings are the settings that the scan used.
	Settings *settings.Settings
	// Entries are keyed by host path.
	Entries map[string]*Entry
	// Failed has, by class, the error that excluded its directory from Entries.
	Failed map[string]error
}

// An Entry is an entry of a discovery directory, with the class that selects it.
type Entry struct {
	diskprobe.Entry
	Class string
}

func (e *Entry) equal(o *Entry) bool {
	if o == nil {
		return false
	}

	sameHealth := e.ReadOnly == o.ReadOnly && e.FilesystemFailed == o.FilesystemFailed
	sameVolume := e.Size == o.Size && sameHealth && e.Identity == o.Identity && e.Activity == o.Activity
	if e.Class != o.Class || !sameVolume {
		return false
	}
	if e.Err == nil && o.Err == nil {
		return true
	}
	return fmt.Sprint(e.Err) == fmt.Sprint(o.Err)
}

// A Cache stores the observed state of the volumes. It also tracks which paths have changed, for the
// one consumer that calls TakeChanged.
type Cache struct {
	signal notify.Signal

	mu        sync.Mutex // guards the fields below
	node      *v1.Node
	scan      *Scan
	pvs       map[string][]*v1.PersistentVolume // by path; a slice is replaced, never modified
	deleted   map[string][]*v1.PersistentVolume // final states, by path
	annotated map[types.UID]*annotatedPV
	classes   map[string]*storagev1.StorageClass
	changed   sets.Set[string]
}

// An annotatedPV is a PV with the parsed value of its [localpv.AnnIdentity].
type annotatedPV struct {
	pv       *v1.PersistentVolume
	identity diskprobe.Identity
}

// New returns an empty cache.
func New() *Cache {
	return &Cache{
		signal:    notify.NewSignal(),
		scan:      &Scan{},
		pvs:       map[string][]*v1.PersistentVolume{},
		deleted:   map[string][]*v1.PersistentVolume{},
		classes:   map[string]*storagev1.StorageClass{},
		annotated: map[types.UID]*annotatedPV{},
		changed:   sets.New[string](),
	}
}

// Changed receives when TakeChanged has something to return.
func (c *Cache) Changed() <-chan struct{} { return c.signal }

// HasChanged reports whether TakeChanged has something to return.
func (c *Cache) HasChanged() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.changed) > 0
}

// TakeChanged returns the paths that have changed since the last call, sorted.
func (c *Cache) TakeChanged() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer clear(c.changed)
	return sets.List(c.changed)
}

// Touch marks a path as changed.
func (c *Cache) Touch(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.touchLocked(path)
}

// TouchAll marks every path as changed.
func (c *Cache) TouchAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.touchAllLocked()
}

func (c *Cache) touchLocked(path string) {
	c.changed.Insert(path)
	c.signal.Notify()
}

func (c *Cache) touchAllLocked() {
	c.changed.Insert(slices.Collect(maps.Keys(c.pvs))...)
	c.changed.Insert(slices.Collect(maps.Keys(c.scan.Entries))...)
	c.signal.Notify()
}

// SetNode stores the Node.
func (c *Cache) SetNode(node *v1.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.node = node
	if s := c.scan.Settings; s != nil && len(s.NodeLabelsForPV) > 0 {
		c.touchAllLocked() // Unbound PVs follow the Node's labels.
	}
}

// Node returns the Node, or nil before the populator has read it.
func (c *Cache) Node() *v1.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node
}

// SetScan replaces the last scan.
func (c *Cache) SetScan(scan *Scan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.scan
	c.scan = scan
	for path, e := range old.Entries {
		if !e.equal(scan.Entries[path]) {
			c.touchLocked(path)
		}
	}

	for path := range scan.Entries {
		if old.Entries[path] == nil {
			c.touchLocked(path)
		}
	}
	if old.Settings != scan.Settings {
		c.touchAllLocked()
	}
}

// Scan returns the last scan. Before the first, its Settings are nil.
func (c *Cache) Scan() *Scan {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.scan
}

// SetStorageClass stores a StorageClass; nil removes it.
func (c *Cache) SetStorageClass(name string, sc *storagev1.StorageClass) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.classes[name] = sc
	if sc == nil {
		delete(c.classes, name)
	}
	for path, e := range c.scan.Entries {
		if e.Class == name {
			c.touchLocked(path)
		}
	}
}

// StorageClass returns a StorageClass, or nil.
func (c *Cache) StorageClass(name string) *storagev1.StorageClass {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.classes[name]
}

// ReplacePVs replaces all PVs. No final state is recorded for PVs that are dropped.
func (c *Cache) ReplacePVs(pvs []*v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.touchAllLocked()
	clear(c.pvs)
	clear(c.annotated)
	for _, pv := range pvs {
		c.setLocked(pv)
	}
}

// SetPV adds or updates a local PV.
func (c *Cache) SetPV(pv *v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setLocked(pv)
}

func (c *Cache) setLocked(pv *v1.PersistentVolume) {
	path := localpv.Path(pv)
	remove(c.pvs, pv)
	c.pvs[path] = append(c.pvs[path], pv)
	delete(c.annotated, pv.UID)
	if id, err := diskprobe.ParseIdentity(pv.Annotations[localpv.AnnIdentity]); err == nil {
		c.annotated[pv.UID] = &annotatedPV{pv, id}
	}
	c.touchLocked(path)
}

// DeletePV removes a PV and retains its final state until ForgetDeleted.
func (c *Cache) DeletePV(last *v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	path := localpv.Path(last)
	remove(c.pvs, last)
	delete(c.annotated, last.UID)
	c.deleted[path] = append(c.deleted[path], last)
	c.touchLocked(path)
}

// ForgetDeleted drops final states that PVsAt returned.
func (c *Cache) ForgetDeleted(pvs []*v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, pv := range pvs {
		remove(c.deleted, pv)
	}
}

// PVsAt returns the PVs with the given path, and the final states of deleted ones.
func (c *Cache) PVsAt(path string) (live, deleted []*v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pvs[path], c.deleted[path]
}

// PVs returns all PVs, in no particular order.
func (c *Cache) PVs() []*v1.PersistentVolume {
	return c.PVsOutside(&Scan{}) // Every PV is outside an empty scan.
}

// PVsOutside returns the PVs whose path is not a usable entry of scan, in no particular order.
func (c *Cache) PVsOutside(scan *Scan) (outside []*v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for path, pvs := range c.pvs {
		if e := scan.Entries[path]; e == nil || e.Err != nil {
			outside = append(outside, pvs...)
		}
	}
	return outside
}

// PVsWith returns the PVs whose identity annotation matches id.
func (c *Cache) PVsWith(id diskprobe.Identity) (pvs []*v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.annotated {
		if a.identity.Compare(id) == diskprobe.Same {
			pvs = append(pvs, a.pv)
		}
	}
	return pvs
}

func remove(byPath map[string][]*v1.PersistentVolume, pv *v1.PersistentVolume) {
	path := localpv.Path(pv)
	byPath[path] = slices.DeleteFunc(slices.Clone(byPath[path]), func(o *v1.PersistentVolume) bool { return o.UID == pv.UID })
	if len(byPath[path]) == 0 {
		delete(byPath, path)
	}
}
