package nodeconfig

import (
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// DiskSettings returns the provisioner's settings.
func (c Config) DiskSettings() (*settings.Settings, error) {
	in := instance.Instance{Root: c.RootDir}
	return c.Disks.Settings(in.VolumesDir(), filepath.Join(in.DiskRecordsDir(), "selected"))
}

// DataNotes returns a note for each pool that holds directory volumes or cannot be read.
func (c Config) DataNotes(in *instance.Instance) []string {
	var notes []string
	for _, pool := range c.Disks.Pools(in.VolumesDir()) {
		if content, err := pool.Read(); err != nil || len(content.Volumes) > 0 {
			notes = append(notes, fmt.Sprintf("the data of the directory volumes in %s", pool))
		}
	}
	return notes
}
