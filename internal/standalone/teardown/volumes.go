package teardown

import (
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// unmountVolumes unmounts the disks and directories of claims, whose pods must have stopped, so that
// they can be copied, moved or unplugged. The next start mounts them again, as after a reboot.
func unmountVolumes(in *instance.Instance, last nodeconfig.Config) error {
	if err := volumeplugin.UnmountLocal(in.KubeletDir()); err != nil {
		return err
	}
	return last.Gate(in).DetachImages()
}
