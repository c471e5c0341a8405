package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"time"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// collectionLease protects nothing. containerd has no request for a collection but the deletion of a lease.
const collectionLease = "holdfast-collect"

// noteRemovals is the interceptor that records removed containers for freeLayers.
func (h *Host) noteRemovals(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	switch req.(type) {
	case *runtimeapi.RemoveContainerRequest, *runtimeapi.RemovePodSandboxRequest:
		h.hasGarbage.Store(true) // even a call that has failed may have taken effect
	}
	return err
}

// CollectGarbage returns once the layers of removed containers, and what interrupted pulls have retained, have left
// the disk. It writes nothing if there is neither.
func (h *Host) CollectGarbage(ctx context.Context) (err error) {
	conn, err := h.connect()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()

	store := contentStore{conn}
	leases, err := store.pullLeases(ctx)
	if err != nil {
		return err
	}
	released, errRelease := h.pulls.release(ctx, store, leases...)
	if released {
		h.hasGarbage.Store(true)
	}
	return errors.Join(errRelease, h.freeLayers(ctx, conn))
}

// watchGarbage frees the layers of removed containers until ctx is done.
//
// containerd frees layers in the background. It overlooks a removal that happens during a collection, and that
// layer would then stay until the next change of its database.
func (h *Host) watchGarbage(ctx context.Context, conn *grpc.ClientConn) {
	tick := notify.NewTicker(h.reapPeriod)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := h.freeLayers(ctx, conn); ignoreCancel(ctx, err) != nil {
			h.cfg.Log.Warn("cannot free the layers of removed containers; will retry", "err", err)
		}
	}
}

// freeLayers awaits a collection, unless nothing was removed since the last.
func (h *Host) freeLayers(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()
	h.collecting.Lock()
	defer h.collecting.Unlock()

	if !h.hasGarbage.Swap(false) {
		return nil
	}
	if err := collect(ctx, conn); err != nil {
		h.hasGarbage.Store(true)
		return fmt.Errorf("free unused layers: %w", err)
	}
	return nil
}

// AbandonedBytes returns the size of what interrupted pulls have retained, and CollectGarbage would release. It omits
// the pulls in progress, so it must be called on the Host whose interceptors the kubelet uses.
func (h *Host) AbandonedBytes(ctx context.Context) (bytes int64, err error) {
	conn, err := h.connect()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()

	store := contentStore{conn}
	leases, err := store.pullLeases(ctx)
	if err != nil {
		return 0, err
	}
	// The leases of one image on two days have the same blobs.
	byImage := map[string]int64{}
	for _, lease := range h.pulls.unused(leases) {
		blobs, err := store.measure(ctx, lease)
		if err != nil && status.Code(err) != codes.NotFound { // A pull may just have deleted its lease.
			return 0, err
		}
		image := lease[:max(len(lease)-len(time.DateOnly), 0)]
		byImage[image] = max(byImage[image], blobs.written)
	}
	for _, written := range byImage {
		bytes += written
	}
	return bytes, nil
}

func collect(ctx context.Context, conn *grpc.ClientConn) error {
	ctx = inNamespace(ctx)
	leases := leasesapi.NewLeasesClient(conn)

	// An interrupted call may have left the lease.
	if _, err := leases.Create(ctx, &leasesapi.CreateRequest{ID: collectionLease}); err != nil && status.Code(err) != codes.AlreadyExists {
		return err
	}
	_, err := leases.Delete(ctx, &leasesapi.DeleteRequest{ID: collectionLease, Sync: true})
	return err
}
