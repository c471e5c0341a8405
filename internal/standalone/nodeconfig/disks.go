package nodeconfig

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// DiskSettings returns the provisioner's settings.
func (c Config) DiskSettings() (*settings.Settings, error) {
	in := instance.Instance{Root: c.RootDir}
	return c.Disks.Settings(in.VolumesDir(), filepath.Join(in.DiskRecordsDir(), "selected"))
}

// PoolNode returns the owner of an instance's pools.
func (Config) PoolNode(in *instance.Instance) dirpool.Node {
	return dirpool.Node{ID: in.ID, StateDir: in.DiskRecordsDir(), Root: in.Root, New: in.HasStrictDefaults()}
}

// SavedClassAt returns the owner of an instance's pools, and the first class of its last start whose
// hostDir is dir.
func SavedClassAt(in *instance.Instance, dir string) (_ dirpool.Node, name string, _ dirpool.Class, _ error) {
	last, err := LoadSaved(in)
	if err != nil {
		return dirpool.Node{}, "", dirpool.Class{}, err
	}
	name, class, err := last.Disks.ClassAt(dir, in.VolumesDir())
	return last.PoolNode(in), name, class, err
}

// DiskEvictionThreshold returns the free bytes below which a filesystem of that size may be under
// disk pressure.
func (c Config) DiskEvictionThreshold(size int64) int64 {
	policy, _ := c.Kubelet.policy() // it was validated
	return policy.DiskThreshold(size)
}

// DataNotes returns a note for each pool of the node that holds directory volumes or cannot be read.
func (c Config) DataNotes(in *instance.Instance) []string {
	var notes []string
	for _, pool := range c.Disks.Pools(in.VolumesDir()) {
		if errors.Is(c.PoolNode(in).Check(pool), dirpool.ErrHeld) {
			continue
		}
		if content, err := pool.Read(); err != nil || len(content.Volumes) > 0 {
			notes = append(notes, fmt.Sprintf("the data of the directory volumes in %s", pool))
		}
	}
	return notes
}
