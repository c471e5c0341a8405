package kubelet

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// DeclaredVolumes returns the directories that the runtime has created for the VOLUME instructions of a
// pod's running containers, as last measured.
func (k *Kubelet) DeclaredVolumes(uid types.UID) []ephemeral.DeclaredVolume {
	return k.analyzer.podFiles.Usage(uid).Declared
}

// ImageVolumes returns the directories of an image's VOLUME instructions, or none if the runtime lacks the image.
func (k *Kubelet) ImageVolumes(ctx context.Context, image string) ([]string, error) {
	return k.env.runtime.client.DeclaredVolumes(ctx, image)
}

// MeasureFiles updates the result of DeclaredVolumes. It waits for the pod's first status, and gives up on a
// slow runtime or a slow measurement.
func (k *Kubelet) MeasureFiles(ctx context.Context, pod *v1.Pod) {
	const timeout = 30 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, _ = k.env.runtime.cache.GetNewerThan(ctx, pod.UID, time.Time{}) // The PLEG reports the runtime's errors.
	k.analyzer.podFiles.Refresh(ctx, pod)
}

// declaredVolumes is the value of podsync.Config.DeclaredVolumes.
type declaredVolumes struct{ runtime *cri.Runtime }

func (d declaredVolumes) Of(ctx context.Context, imageRef string) ([]string, error) {
	return d.runtime.DeclaredVolumes(ctx, imageRef)
}

func (d declaredVolumes) Grant(ctx context.Context, containerID, path string) error {
	uid, gid, err := d.runtime.ContainerUser(ctx, containerID)
	if err != nil || uid == 0 {
		return err
	}
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if _, err := dir.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}

	var stat syscall.Stat_t
	if err := syscall.Fstat(int(dir.Fd()), &stat); err != nil || stat.Uid != 0 {
		return os.NewSyscallError("fstat", err)
	}
	if stat.Gid != 0 {
		gid = int(stat.Gid) // It is the pod's fsGroup.
	}
	return dir.Chown(uid, gid)
}
