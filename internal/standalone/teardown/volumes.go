package teardown

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// UnmountVolumes unmounts all volumes of the pods, which must have stopped, so that their disks and the root directory
// can be copied, moved or unplugged. The next start mounts them again, as after a reboot.
func UnmountVolumes(ctx context.Context, in *instance.Instance, last nodeconfig.Config) error {
	if err := volumeplugin.UnmountAll(ctx, in.KubeletDir()); err != nil {
		return err
	}
	return last.Gate(in).DetachImages()
}
