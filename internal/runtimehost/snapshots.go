package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// snapshotter is the name of the snapshotter that config.toml.tmpl selects.
const snapshotter = "overlayfs"

// A Snapshotter measures the layers of containerd's images and containers on request. containerd's own
// periodic measurement is all but disabled. Its methods may be called concurrently.
type Snapshotter struct{ client snapshotsapi.SnapshotsClient }

// NewSnapshotter returns a Snapshotter that uses a connection to containerd.
func NewSnapshotter(conn grpc.ClientConnInterface) *Snapshotter {
	return &Snapshotter{snapshotsapi.NewSnapshotsClient(conn)}
}

// Snapshots returns the keys of all layers. The key of a container's writable layer is the
// container's ID.
func (s *Snapshotter) Snapshots(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithCancel(inNamespace(ctx))
	defer cancel()
	stream, err := s.client.List(ctx, &snapshotsapi.ListSnapshotsRequest{Snapshotter: snapshotter})
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var keys []string
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return keys, nil
		}
		if err != nil {
			return nil, fmt.Errorf("list snapshots: %w", err)
		}
		for _, info := range response.GetInfo() {
			keys = append(keys, info.GetName())
		}
	}
}

// SnapshotUsage returns the disk usage of a layer, or 0 if it was removed. containerd measures a
// writable layer by walking its files. For other layers it returns the recorded usage.
func (s *Snapshotter) SnapshotUsage(ctx context.Context, key string) (bytes, inodes uint64, err error) {
	usage, err := s.client.Usage(inNamespace(ctx), &snapshotsapi.UsageRequest{Snapshotter: snapshotter, Key: key})
	if status.Code(err) == codes.NotFound {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("measure snapshot %s: %w", key, err)
	}
	return uint64(usage.GetSize()), uint64(usage.GetInodes()), nil
}

func inNamespace(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "containerd-namespace", criNamespace)
}
