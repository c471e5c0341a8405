package teardown

import (
	"errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// unmountVolumes unmounts the disks and directories of claims, whose pods must have stopped, so that
// they can be copied, moved or unplugged. The next start mounts them again, as after a reboot.
func unmountVolumes(in *instance.Instance, last nodeconfig.Config) error {
	errs := []error{volumeplugin.UnmountLocal(in.KubeletDir())}
	for _, class := range last.Disks.DirectoryClassMap {
		if class.Quota != dirpool.QuotaImage { // other pools may be on a filesystem that hangs
			continue
		}
		if class.HostDir == "" {
			class.HostDir = in.VolumesDir()
		}
		errs = append(errs, class.Pool().DetachAll())
	}
	return errors.Join(errs...)
}
