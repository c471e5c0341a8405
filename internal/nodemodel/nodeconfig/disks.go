package nodeconfig

import (
	"path/filepath"

	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// DiskSettings returns the provisioner's settings.
func (c Config) DiskSettings() (*settings.Settings, error) {
	in := instance.Instance{Root: c.RootDir}
	return c.Disks.Settings(in.VolumesDir(), filepath.Join(in.DiskRecordsDir(), "selected"))
}

// PoolNode returns the identity with which an instance owns its pools of directory volumes.
func (Config) PoolNode(in *instance.Instance) dirpool.Node {
	return dirpool.Node{ID: in.ID, StateDir: in.DiskRecordsDir(), Root: in.Root, New: in.MarksAllVolumes()}
}

// Gate returns the [claimdata.Gate] that guards the data of an instance's claims.
func (c Config) Gate(in *instance.Instance) *claimdata.Gate {
	cfg := claimdata.Config{
		Owner:             c.PoolNode(in),
		Classes:           c.Disks.DirectoryClasses(in.VolumesDir()),
		DefaultClass:      diskconfig.BuiltIn,
		DefaultPool:       dirpool.Pool(in.VolumesDir()),
		Command:           in.Holdfast(),
		PodsDir:           in.PodsDir(),
		PodLogsDir:        in.Path("logs", "pods"),
		ExportedFile:      in.ExportedState(),
		LinksFile:         in.Path(instance.OwnerLinks),
		SnapshotDir:       c.Snapshots.Path(in),
		OtherNodes:        map[string]string{},
		WaitForDisks:      ptr.Deref(c.Disks.WaitForMounts, true),
		EvictionThreshold: c.DiskEvictionThreshold,
	}
	if c.Disks.Confine {
		cfg.ConfineDir = in.Path("host-volumes")
	}
	others, _ := instance.DefaultRegistry.Others(in.Root) // the registry is optional
	for _, other := range others {
		if other.ID != in.ID {
			cfg.OtherNodes[other.ID] = other.Root
		}
	}
	return claimdata.New(cfg)
}

// SavedGate is Gate with the settings of the instance's last start.
func SavedGate(in *instance.Instance) (*claimdata.Gate, error) {
	last, err := LoadSaved(in)
	if err != nil {
		return nil, err
	}
	return last.Gate(in), nil
}

// DiskEvictionThreshold returns the free bytes below which a filesystem of a given size may be under disk pressure.
func (c Config) DiskEvictionThreshold(size int64) int64 {
	effective := c.Kubelet.EvictionSettings
	effective.EvictionHard = c.hardThresholds(hostSize{disk: size})
	policy, _ := effective.policy() // Complete has rejected invalid settings.
	return policy.DiskThreshold(size)
}
