package csi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A callError is a gRPC error from a call to a driver.
type callError struct {
	call string
	s    *status.Status
}

func (e *callError) Error() string {
	return fmt.Sprintf("%s: %s (%s)", e.call, e.s.Message(), e.s.Code())
}

// isFinal reports whether err means that a call has definitely failed, as opposed to possibly still
// running. The list of codes is upstream's.
func isFinal(err error) bool {
	var e *callError
	if !errors.As(err, &e) {
		return false
	}
	switch e.s.Code() {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.ResourceExhausted, codes.Aborted:
		return false
	default:
		return true
	}
}

// isUnknownVolume reports whether err means that the volume does not exist. The driver then has nothing
// to undo, and would fail every retry. The caller must still check that nothing is mounted.
func isUnknownVolume(err error) bool {
	e, ok := errors.AsType[*callError](err)
	return ok && e.s.Code() == codes.NotFound
}

// call makes one call to a driver, with a timeout. Like upstream, it uses a new connection each
// time: calls are rare, and a restarted driver is reached immediately.
func (h *Host) call(ctx context.Context, d *driver, name string, do func(ctx context.Context, c spec.NodeClient) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, h.cfg.Timeout)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+d.endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithAuthority("localhost"),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", d.endpoint)
		}))
	if err != nil {
		return fmt.Errorf("connect to CSI driver %s at %s: %w", d.Name, d.endpoint, err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	h.cfg.Log.Debug("calling CSI driver", "object", d.Name, "verb", name)
	start := time.Now()
	err = do(ctx, spec.NewNodeClient(conn))
	h.calls.WithLabelValues(d.Name, "/csi.v1.Node/"+name, status.Code(err).String(), "false").Observe(time.Since(start).Seconds())
	if err != nil {
		return fmt.Errorf("CSI driver %s: %w", d.Name, &callError{name, status.Convert(err)})
	}
	return nil
}

// queryDriver fills in a driver's node information and capabilities.
func (h *Host) queryDriver(ctx context.Context, d *driver) error {
	err := h.call(ctx, d, "NodeGetInfo", func(ctx context.Context, c spec.NodeClient) error {
		info, err := c.NodeGetInfo(ctx, &spec.NodeGetInfoRequest{})
		d.NodeID = info.GetNodeId()
		d.MaxVolumes = info.GetMaxVolumesPerNode()
		d.Topology = info.GetAccessibleTopology().GetSegments()
		return err
	})
	if err != nil {
		return err
	}
	if d.NodeID == "" {
		return errors.New("NodeGetInfo: the driver returned an empty node ID")
	}
	return h.call(ctx, d, "NodeGetCapabilities", func(ctx context.Context, c spec.NodeClient) error {
		all, err := c.NodeGetCapabilities(ctx, &spec.NodeGetCapabilitiesRequest{})
		d.capabilities = map[spec.NodeServiceCapability_RPC_Type]bool{}
		for _, capability := range all.GetCapabilities() {
			d.capabilities[capability.GetRpc().GetType()] = true
		}
		return err
	})
}

// stages reports whether the driver mounts a volume once per node, at a staging path, before it
// publishes the volume to pods.
func (d *driver) stages() bool {
	return d.capabilities[spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME]
}

// appliesFSGroup reports whether the driver applies fsGroup itself.
func (d *driver) appliesFSGroup() bool {
	return d.capabilities[spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP]
}

// capability returns the VolumeCapability to request for v.
func (d *driver) capability(v *podvolumes.Volume) *spec.VolumeCapability {
	out := &spec.VolumeCapability{AccessMode: &spec.VolumeCapability_AccessMode{Mode: d.accessMode(v.CSI.AccessMode())}}
	if v.Block {
		out.AccessType = &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}
		return out
	}
	mount := &spec.VolumeCapability_MountVolume{FsType: v.CSI.FSType, MountFlags: v.MountOptions}
	if v.FSGroup != nil && d.appliesFSGroup() {
		mount.VolumeMountGroup = strconv.FormatInt(*v.FSGroup, 10)
	}
	out.AccessType = &spec.VolumeCapability_Mount{Mount: mount}
	return out
}

// accessMode converts a Kubernetes access mode to CSI's. A driver without the
// SINGLE_NODE_MULTI_WRITER capability gets SINGLE_NODE_WRITER for both single-node modes.
func (d *driver) accessMode(mode v1.PersistentVolumeAccessMode) spec.VolumeCapability_AccessMode_Mode {
	multiWriter := d.capabilities[spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER]
	switch mode {
	case v1.ReadWriteOnce:
		if multiWriter {
			return spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
		}
		return spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	case v1.ReadWriteOncePod:
		if multiWriter {
			return spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
		}
		return spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	case v1.ReadOnlyMany:
		return spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case v1.ReadWriteMany:
		return spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	}
	return spec.VolumeCapability_AccessMode_UNKNOWN
}
