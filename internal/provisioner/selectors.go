package provisioner

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// linkSelected returns a function that links the selected devices of a class into its discovery
// directory.
func (p *Provisioner) linkSelected(cache *volumecache.Cache) func(settings.Class) error {
	claimed := func(hostPath string) bool {
		pvs, _ := cache.PVsAt(hostPath)
		return slices.ContainsFunc(pvs, func(pv *v1.PersistentVolume) bool { return !localpv.Unbound(pv) })
	}
	linker := diskselector.NewLinker(p.disks, claimed, func(message string) { p.events.NodeWarning(lifecycle.ReasonNotOffered, message) })
	return func(class settings.Class) error {
		if class.DeviceSelector == nil {
			return nil
		}
		if err := linker.Sync(class.DeviceSelector, class.HostDir, class.MountDir); err != nil {
			return fmt.Errorf("link the selected devices: %w", err)
		}
		return nil
	}
}
