package csidriver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
)

// capabilities are the node capabilities that Holdfast uses.
var capabilities = []spec.NodeServiceCapability_RPC_Type{
	spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
	spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
	spec.NodeServiceCapability_RPC_EXPAND_VOLUME,
}

// NodeGetInfo returns the driver's ID for this node, its volume limit and its topology.
func (d *Driver) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	info := &spec.NodeGetInfoResponse{NodeId: "node-of-" + d.cfg.Name, MaxVolumesPerNode: d.cfg.MaxVolumes}
	if d.cfg.Topology != nil {
		info.AccessibleTopology = &spec.Topology{Segments: d.cfg.Topology}
	}
	return info, nil
}

// NodeGetCapabilities returns the configured node capabilities.
func (d *Driver) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	all := &spec.NodeGetCapabilitiesResponse{}
	for _, kind := range slices.Concat(capabilities, d.cfg.Also) {
		if !slices.Contains(d.cfg.Lacks, kind) {
			all.Capabilities = append(all.Capabilities, &spec.NodeServiceCapability{
				Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: kind}},
			})
		}
	}
	return all, nil
}

// reject records a violation of the CSI specification and returns it as an error.
func (d *Driver) reject(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	d.violations = append(d.violations, text)
	return status.Error(codes.FailedPrecondition, text)
}

// stages reports whether the driver requires volumes to be staged.
func (d *Driver) stages() bool {
	return !slices.Contains(d.cfg.Lacks, spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)
}

// Data returns the directory that holds a volume's contents.
func (d *Driver) Data(handle string) string { return filepath.Join(d.cfg.Dir, "volumes", handle) }

// NodeStageVolume mounts the volume at the staging path.
func (d *Driver) NodeStageVolume(_ context.Context, r *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	path := r.GetStagingTargetPath()
	switch at, ok := d.staged[r.GetVolumeId()]; {
	case ok && at != path:
		return nil, d.reject("%s is staged at %s, not at %s", r.GetVolumeId(), at, path)
	case r.GetVolumeCapability() == nil:
		return nil, d.reject("%s is staged without a capability", r.GetVolumeId())
	}
	if _, err := os.Stat(path); err != nil {
		return nil, d.reject("%s: the caller must create the directory: %v", path, err)
	}
	if err := d.mount(d.Data(r.GetVolumeId()), filepath.Join(path, d.cfg.StagingSubdir), r.GetVolumeCapability(), false); err != nil {
		return nil, err
	}
	d.staged[r.GetVolumeId()] = path
	return &spec.NodeStageVolumeResponse{}, nil
}

// NodeUnstageVolume undoes NodeStageVolume.
func (d *Driver) NodeUnstageVolume(_ context.Context, r *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.users[r.GetVolumeId()]) > 0 {
		return nil, d.reject("%s is unstaged while still published: %v", r.GetVolumeId(), d.users[r.GetVolumeId()])
	}
	if err := d.unmount(filepath.Join(r.GetStagingTargetPath(), d.cfg.StagingSubdir), d.cfg.StagingSubdir != ""); err != nil {
		return nil, err
	}
	delete(d.staged, r.GetVolumeId())
	return &spec.NodeUnstageVolumeResponse{}, nil
}

// NodePublishVolume mounts the volume at the target path. It creates an inline ephemeral volume on
// demand.
func (d *Driver) NodePublishVolume(_ context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	source, ephemeral := r.GetStagingTargetPath(), r.GetVolumeContext()["csi.storage.k8s.io/ephemeral"] == "true"
	switch {
	case source == "" && d.stages() && !ephemeral:
		return nil, d.reject("%s is published and not staged", r.GetVolumeId())
	case source == "":
		source = d.Data(r.GetVolumeId())
	case d.staged[r.GetVolumeId()] != source:
		return nil, d.reject("%s is published from %s, and staged at %q", r.GetVolumeId(), source, d.staged[r.GetVolumeId()])
	case r.GetVolumeCapability().GetBlock() != nil:
		source = d.Data(r.GetVolumeId())
	default:
		source = filepath.Join(source, d.cfg.StagingSubdir)
	}
	if err := d.mount(source, r.GetTargetPath(), r.GetVolumeCapability(), r.GetReadonly()); err != nil {
		return nil, err
	}
	if d.users[r.GetVolumeId()] == nil {
		d.users[r.GetVolumeId()] = map[string]bool{}
	}
	d.users[r.GetVolumeId()][r.GetTargetPath()] = true
	return &spec.NodePublishVolumeResponse{}, nil
}

// NodeUnpublishVolume undoes NodePublishVolume, and removes the target.
func (d *Driver) NodeUnpublishVolume(_ context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.unmount(r.GetTargetPath(), true); err != nil {
		return nil, err
	}
	if delete(d.users[r.GetVolumeId()], r.GetTargetPath()); len(d.users[r.GetVolumeId()]) == 0 {
		delete(d.users, r.GetVolumeId())
	}
	return &spec.NodeUnpublishVolumeResponse{}, nil
}

// NodeExpandVolume records the volume's new size.
func (d *Driver) NodeExpandVolume(_ context.Context, r *spec.NodeExpandVolumeRequest) (*spec.NodeExpandVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, created := d.created[r.GetVolumeId()]; !created && len(d.users[r.GetVolumeId()]) == 0 && d.staged[r.GetVolumeId()] == "" {
		d.violations = append(d.violations, r.GetVolumeId()+" cannot be expanded: no such volume")
		return nil, status.Errorf(codes.NotFound, "there is no volume %s", r.GetVolumeId())
	}
	if !d.users[r.GetVolumeId()][r.GetVolumePath()] && d.staged[r.GetVolumeId()] != r.GetVolumePath() {
		return nil, d.reject("%s cannot be expanded at %s: not staged or published there", r.GetVolumeId(), r.GetVolumePath())
	}
	if at, from := d.staged[r.GetVolumeId()], r.GetStagingTargetPath(); from != "" && from != at {
		return nil, d.reject("%s is expanded with staging path %q, but staged at %q", r.GetVolumeId(), from, at)
	}
	d.sizes[r.GetVolumeId()] = r.GetCapacityRange().GetRequiredBytes()
	return &spec.NodeExpandVolumeResponse{CapacityBytes: d.sizes[r.GetVolumeId()]}, nil
}

// NodeGetVolumeStats returns the volume's usage.
func (d *Driver) NodeGetVolumeStats(_ context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.users[r.GetVolumeId()][r.GetVolumePath()] {
		return nil, status.Errorf(codes.NotFound, "%s is not at %s", r.GetVolumeId(), r.GetVolumePath())
	}
	usage := d.cfg.Usage
	if usage == nil {
		var err error
		if usage, err = usageAt(r.GetVolumePath()); err != nil {
			return nil, status.Error(codes.Internal, err.Error())
		}
	}
	resp := &spec.NodeGetVolumeStatsResponse{Usage: usage}
	if d.condition != nil {
		// Encode the legacy VolumeCondition (abnormal, message) under its reserved field number.
		condition := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), protowire.EncodeBool(*d.condition != ""))
		condition = protowire.AppendString(protowire.AppendTag(condition, 2, protowire.BytesType), *d.condition)
		resp.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), condition))
	}
	return resp, nil
}

// NodeGetVolumeHealth returns the health entries set by Ail.
func (d *Driver) NodeGetVolumeHealth(_ context.Context, r *spec.NodeGetVolumeHealthRequest) (*spec.NodeGetVolumeHealthResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, from := r.GetVolumePublishPath(), r.GetStagingTargetPath()
	if at != "" && !d.users[r.GetVolumeId()][at] || from != "" && from != d.staged[r.GetVolumeId()] {
		return nil, d.reject("%s got a health request with wrong paths %q and %q", r.GetVolumeId(), at, from)
	}
	return &spec.NodeGetVolumeHealthResponse{VolumeHealth: &spec.VolumeHealth{VolumeId: r.GetVolumeId(), HealthStatuses: d.health}}, nil
}

// usageAt returns the usage of the filesystem at path, with a fixed total of 10 inodes, or the size
// of the block device at path.
func usageAt(path string) ([]*spec.VolumeUsage, error) {
	if info, err := os.Stat(path); err == nil && info.Mode().Type() == fs.ModeDevice {
		size, err := deviceSize(path)
		return []*spec.VolumeUsage{{Unit: spec.VolumeUsage_BYTES, Total: size}}, err
	}
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return nil, err
	}
	return []*spec.VolumeUsage{
		{Unit: spec.VolumeUsage_BYTES, Total: int64(s.Blocks) * s.Bsize, Used: int64(s.Blocks-s.Bfree) * s.Bsize, Available: int64(s.Bavail) * s.Bsize},
		{Unit: spec.VolumeUsage_INODES, Total: 10, Used: 3, Available: 7},
	}, nil
}

func deviceSize(path string) (int64, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.Seek(0, io.SeekEnd)
}

// mount bind-mounts source at path, unless path is already a mount point. It creates missing
// directories.
func (d *Driver) mount(source, path string, as *spec.VolumeCapability, readOnly bool) error {
	if as.GetBlock() != nil {
		return d.mountDevice(source, path)
	}
	if err := errors.Join(os.MkdirAll(source, 0o755), os.MkdirAll(path, 0o750)); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if !d.cfg.Mount || isMount(path) {
		return nil
	}
	err := unix.Mount(source, path, "", unix.MS_BIND, "")
	if err == nil && readOnly {
		err = unix.Mount("", path, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	}
	if err != nil {
		return status.Errorf(codes.Internal, "bind %s on %s: %v", source, path, err)
	}
	return nil
}

// mountDevice bind-mounts a volume's block device on a file at path. It does nothing for a staging
// path, which is a directory.
func (d *Driver) mountDevice(source, path string) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() || isMount(path) {
		return nil
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if !d.cfg.Mount {
		return nil
	}
	if err := unix.Mount(source, path, "", unix.MS_BIND, ""); err != nil {
		return status.Errorf(codes.Internal, "bind %s on %s: %v", source, path, err)
	}
	return nil
}

func (d *Driver) unmount(path string, remove bool) error {
	for isMount(path) {
		if err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW); err != nil {
			return status.Errorf(codes.Internal, "unmount %s: %v", path, err)
		}
	}
	if !remove {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

func isMount(path string) bool {
	var s unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_TYPE, &s)
	return err == nil && s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
