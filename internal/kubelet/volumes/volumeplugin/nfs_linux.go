package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// NFS is mounted with system calls only, so no helper binary can misinterpret a server name or a
// path. This file does the helper's other jobs: name resolution and version negotiation.

const (
	nfsPort = "2049"
	// nfsDialTimeout limits the connectivity check before a mount. The mount itself would block for
	// minutes and cannot be cancelled.
	nfsDialTimeout = 10 * time.Second
	// nfsUnmountTimeout is how long an unmount waits for an unresponsive server before it is forced
	// and unwritten data is lost, as upstream.
	nfsUnmountTimeout = 30 * time.Second
	// maxOptions is the kernel's limit on mount data, in bytes. It would truncate the rest.
	maxOptions = 4095
)

// setUpNFS mounts an export.
func (h *Host) setUpNFS(ctx context.Context, dir string, v *podvolumes.Volume) error {
	isMount, err := inMountTable(dir)
	if err != nil {
		return err
	}
	if isMount {
		return mark(h.layout.Ready(v.PodUID, v.ID), v.Name)
	}
	options, err := parseNFSOptions(v.MountOptions, v.ReadOnly)
	if err != nil {
		return err
	}
	if err := makeDir(dir); err != nil {
		return err
	}
	if err := mountNFS(ctx, v.NFSServer, v.NFSPath, dir, options); err != nil {
		return errors.Join(fmt.Errorf("mount %s: %w", nfsSource(v.NFSServer, v.NFSPath), err), removeEmpty(dir))
	}
	return mark(h.layout.Ready(v.PodUID, v.ID), v.Name)
}

// nfsSource formats an export as it appears in the mount table.
func nfsSource(server, path string) string {
	if addr, err := netip.ParseAddr(server); err == nil && addr.Is6() {
		server = "[" + server + "]"
	}
	return server + ":" + path
}

// mountNFS mounts from the first reachable address of the server. It tries each version until one
// works or fails for a reason other than being unsupported.
func mountNFS(ctx context.Context, server, path, dir string, o nfsOptions) error {
	if strings.ContainsAny(server, ", \t\n\x00") || !strings.HasPrefix(path, "/") || strings.ContainsRune(path, 0) {
		return errors.New("nfs.server must be a name or an address, and nfs.path an absolute path")
	}
	ctx, cancel := context.WithTimeout(ctx, nfsDialTimeout)
	defer cancel()
	addr, err := o.reach(ctx, server)
	if err != nil {
		return err
	}
	for _, version := range o.versions {
		data := strings.Join(append(slices.Clone(o.data), version, "addr="+addr), ",")
		if version == "" {
			data = strings.Join(append(slices.Clone(o.data), "addr="+addr), ",")
		}
		if len(data) > maxOptions {
			return fmt.Errorf("mountOptions are longer than the %d bytes that the kernel accepts", maxOptions)
		}
		err = unix.Mount(nfsSource(server, path), dir, "nfs", o.flags, data)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, unix.ENODEV):
			return fmt.Errorf("%w: the host's kernel has no NFS support", err)
		case !errors.Is(err, unix.EPROTONOSUPPORT) && (!errors.Is(err, unix.EINVAL) || len(o.versions) == 1):
			return err
		}
	}
	return fmt.Errorf("%w (tried %s)", err, strings.Join(o.versions, ", "))
}

// reach returns the first address of the server that accepts a connection. If the port is unknown
// or the transport is UDP, it returns the first address.
func (o nfsOptions) reach(ctx context.Context, server string) (string, error) {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", server)
	if err != nil {
		return "", fmt.Errorf("resolve nfs.server %s: %w", server, err)
	}
	var errs []error
	for _, addr := range addrs {
		addr = addr.Unmap()
		if o.port == "" {
			return addr.String(), nil
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(addr.String(), o.port))
		if err == nil {
			return addr.String(), conn.Close()
		}
		errs = append(errs, err)
	}
	return "", fmt.Errorf("nfs.server %s cannot be reached: %w", server, errors.Join(errs...))
}

// unmountNFS unmounts an export without first accessing it. If the server does not accept the
// pending writes within timeout, the unmount is forced, since the pod could otherwise never
// terminate.
func unmountNFS(ctx context.Context, dir string, timeout time.Duration) error {
	isMount, err := inMountTable(dir)
	if err != nil || !isMount {
		return err
	}
	graceful := make(chan error, 1)
	go func() { graceful <- unix.Unmount(dir, unix.UMOUNT_NOFOLLOW) }()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case err = <-graceful:
	case <-timer.C:
		// MNT_FORCE aborts hung requests, including the call above, which still holds the mount.
		for err = unix.EBUSY; errors.Is(err, unix.EBUSY) && ctx.Err() == nil; {
			err = unix.Unmount(dir, unix.UMOUNT_NOFOLLOW|unix.MNT_FORCE)
			select {
			case err = <-graceful:
			case <-time.After(time.Second):
			}
		}
	}
	if err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL means that it was unmounted concurrently
		return &fs.PathError{Op: "unmount", Path: dir, Err: err}
	}
	return nil
}

// inMountTable reports whether path is a mount point, using only the mount table so that a hung
// server cannot block it.
func inMountTable(path string) (bool, error) {
	points, err := mountPoints()
	return slices.Contains(points, path), err
}

// removeEmpty removes a former mount point, if it exists. It fails on a non-empty directory, whose
// content would not be the pod's.
func removeEmpty(dir string) error {
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
