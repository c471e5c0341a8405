package hiddentrash

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func request(mounts ...*runtimeapi.Mount) *runtimeapi.CreateContainerRequest {
	return &runtimeapi.CreateContainerRequest{Config: &runtimeapi.ContainerConfig{Mounts: mounts}}
}

func TestIntercept(t *testing.T) {
	disk, other := t.TempDir(), t.TempDir()
	testkit.Must(t, os.Chmod(disk, 0o751))
	h := Hider{PodsDir: t.TempDir(), TrashesIn: func(dir string) []string {
		return map[string][]string{disk: {"a/.trash"}}[dir]
	}}
	original := request(
		&runtimeapi.Mount{HostPath: disk, ContainerPath: "/data/"},
		&runtimeapi.Mount{HostPath: disk, ContainerPath: "/reader", Readonly: true},
		&runtimeapi.Mount{HostPath: disk, ContainerPath: "/shared", Propagation: runtimeapi.MountPropagation_PROPAGATION_BIDIRECTIONAL},
		&runtimeapi.Mount{HostPath: disk, ContainerPath: "/covered"},
		&runtimeapi.Mount{HostPath: other, ContainerPath: "/covered/a"},
	)
	own := len(original.GetConfig().GetMounts())

	isReadOnly := map[string]bool{}
	invoke := func(_ context.Context, _ string, req, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		create, _ := req.(*runtimeapi.CreateContainerRequest)
		for _, mask := range create.GetConfig().GetMounts()[own:] {
			isReadOnly[mask.GetContainerPath()] = mask.GetReadonly()
			if info, err := os.Stat(mask.GetHostPath()); err != nil || info.Mode() != os.ModeDir|0o751 {
				t.Errorf("the mask of %s is %v, %v; want a directory with the mode of the volume", mask.GetContainerPath(), info, err)
			}
		}
		return nil
	}
	testkit.Must(t, h.Intercept(t.Context(), "", original, nil, nil, invoke))
	if diff := cmp.Diff(isReadOnly, map[string]bool{"/data/a/.trash": false, "/reader/a/.trash": true}); diff != "" {
		t.Errorf("masks (-got +want):\n%s", diff)
	}
	if len(original.GetConfig().GetMounts()) != own {
		t.Error("the caller's request was changed")
	}
}

func TestHungVolumeCostsOnlyTheTimeout(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	h := Hider{TrashesIn: func(string) []string {
		cancel()
		<-t.Context().Done()
		return nil
	}}
	if err := h.Intercept(ctx, "", request(&runtimeapi.Mount{HostPath: "/mnt/nas"}), nil, nil, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
