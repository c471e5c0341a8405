package oneshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/oneshot/podrun"
)

// newRawHost locates what --raw needs on a running node: the container runtime, and the helper binary
// that starts the container's command (see package rawstdio).
func newRawHost(in *instance.Instance) (podrun.RawHost, error) {
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return podrun.RawHost{}, fmt.Errorf("find the helper for --raw: %w", err)
	}
	saved, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return podrun.RawHost{}, err
	}
	endpoint := saved.ContainerRuntimeEndpoint
	if endpoint == "" {
		endpoint = runtimehost.New(nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil)).Endpoint()
	}
	return podrun.RawHost{
		Helper: filepath.Join(dir, "demo"),
		RunDir: in.Run(),
		ImageCommand: func(ctx context.Context, image string) ([]string, []string, error) {
			return imageCommand(ctx, endpoint, image)
		},
	}, nil
}

// imageCommand returns an image's entrypoint and default arguments. The CRI has no
// field for them, but containerd and CRI-O include the OCI image configuration in
// the verbose status.
func imageCommand(ctx context.Context, endpoint, image string) (entrypoint, cmd []string, err error) {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	status, err := runtimeapi.NewImageServiceClient(conn).ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: image}, Verbose: true})
	if err != nil {
		return nil, nil, err
	}
	var info struct {
		ImageSpec *struct {
			Config struct{ Entrypoint, Cmd []string }
		}
	}
	if json.Unmarshal([]byte(status.GetInfo()["info"]), &info) != nil || info.ImageSpec == nil {
		return nil, nil, errors.New("the container runtime does not report it: set the container's command")
	}
	return info.ImageSpec.Config.Entrypoint, info.ImageSpec.Config.Cmd, nil
}
