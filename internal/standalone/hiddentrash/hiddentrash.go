// Package hiddentrash keeps containers away from the data that a restore has replaced.
//
// That data stays on its own filesystem. If a volume is a whole filesystem, the trash is therefore inside the
// volume, where a recursive chown, a clean-up job or an indexer would find it. Each container gets an empty
// directory mounted over such a trash. The host does not see that mount, and the kernel drops the mount when
// the node removes the trash.
//
// The empty directory is writable and has the owner and mode of the volume. A read-only mask would make the
// recursive chown fail with which many images start.
//
// Each call of Intercept for a new container starts one goroutine, which it abandons if a filesystem hangs.
package hiddentrash

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A Hider adds the mounts that hide trashes to new containers.
type Hider struct {
	// PodsDir is the kubelet's directory of pods. The empty directories are removed along with their pod.
	PodsDir string
	// TrashesIn returns the relative paths of the trashes in a directory of the host.
	TrashesIn func(dir string) []string
}

// Intercept is a [grpc.UnaryClientInterceptor] for the kubelet's connection to the runtime.
func (h Hider) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	create, ok := req.(*runtimeapi.CreateContainerRequest)
	if !ok {
		return invoke(ctx, method, req, reply, conn, opts...)
	}

	create = proto.CloneOf(create)
	masked, err := fscall.Await(ctx, func() (*runtimeapi.CreateContainerRequest, error) { return create, h.addMasks(create) })
	if err != nil {
		return fmt.Errorf("hide the trash in the container's volumes: %w", err)
	}
	return invoke(ctx, method, masked, reply, conn, opts...)
}

func (h Hider) addMasks(create *runtimeapi.CreateContainerRequest) error {
	config := create.GetConfig()
	masksDir := filepath.Join(h.PodsDir, create.GetSandboxConfig().GetMetadata().GetUid(), "hidden-trash", config.GetMetadata().GetName())
	mounts := config.GetMounts()
	for _, volume := range mounts {
		// The volume of an image has no path. With bidirectional propagation, the mask would cover the trash on the host too.
		if volume.GetHostPath() == "" || volume.GetPropagation() == runtimeapi.MountPropagation_PROPAGATION_BIDIRECTIONAL {
			continue
		}
		for _, trash := range h.TrashesIn(volume.GetHostPath()) {
			target := filepath.Join(volume.GetContainerPath(), trash)
			if isCovered(target, volume, mounts) {
				continue
			}
			mask := &runtimeapi.Mount{
				ContainerPath:  target,
				HostPath:       filepath.Join(masksDir, strconv.Itoa(len(config.GetMounts()))),
				Readonly:       volume.GetReadonly(),
				SelinuxRelabel: true,
				UidMappings:    volume.GetUidMappings(),
				GidMappings:    volume.GetGidMappings(),
			}
			if err := createLike(mask.GetHostPath(), volume.GetHostPath()); err != nil {
				return err
			}
			config.Mounts = append(config.Mounts, mask)
		}
	}
	return nil
}

// isCovered reports whether another mount inside a volume already hides the container's path target.
func isCovered(target string, volume *runtimeapi.Mount, mounts []*runtimeapi.Mount) bool {
	return slices.ContainsFunc(mounts, func(other *runtimeapi.Mount) bool {
		point := filepath.Clean(other.GetContainerPath())
		return len(point) > len(filepath.Clean(volume.GetContainerPath())) && fspath.Within(target, point)
	})
}

// createLike creates the directory dir with the owner and mode of the directory model.
func createLike(dir, model string) error {
	var stat unix.Stat_t
	if err := unix.Stat(model, &stat); err != nil {
		return &os.PathError{Op: "stat", Path: model, Err: err}
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	// The node's own user namespace may lack the owner. The mask hides the trash nevertheless.
	_ = os.Chown(dir, int(stat.Uid), int(stat.Gid))
	return os.NewSyscallError("chmod", unix.Chmod(dir, stat.Mode&0o7777))
}
