package volumeplugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// NFS is mounted with system calls only, so no helper binary can misinterpret a server name or a
// path. This file does the helper's other jobs: name resolution and version negotiation.

const (
	nfsPort        = "2049"
	portmapperPort = "111"
	// nfsDialTimeout limits the connectivity check before a mount. The mount itself would block for
	// minutes and cannot be cancelled.
	nfsDialTimeout = 10 * time.Second
	// nfsUnmountTimeout is how long an unmount waits for an unresponsive server. After that, as upstream,
	// the unmount is forced and unwritten data is lost.
	nfsUnmountTimeout = 30 * time.Second
	// maxOptionBytes is the kernel's limit on mount data, in bytes. The kernel truncates longer data.
	maxOptionBytes = 4095
)

// setUpNFS mounts an export.
func (h *Host) setUpNFS(ctx context.Context, dir string, v *podvolumes.Volume) error {
	isMount, err := inMountTable(dir)
	if err != nil {
		return err
	}
	if isMount {
		return writeMarker(h.layout.Ready(v.PodUID, v.ID), v.Name)
	}
	if err := makeDir(dir); err != nil {
		return err
	}
	server := strings.Trim(v.NFSServer, "[]") // An IPv6 address may be in brackets.
	if err := mountNFS(ctx, server, v.NFSPath, dir, parseNFSOptions(v.MountOptions, v.ReadOnly)); err != nil {
		err = fmt.Errorf("mount %s: %w", nfsSource(server, v.NFSPath), err)
		return errors.Join(err, removeEmpty(dir))
	}
	return writeMarker(h.layout.Ready(v.PodUID, v.ID), v.Name)
}

// nfsSource formats an export as it appears in the mount table.
func nfsSource(server, path string) string {
	if addr, err := netip.ParseAddr(server); err == nil && addr.Is6() {
		server = "[" + server + "]"
	}
	return server + ":" + path
}

// mountNFS mounts from the first reachable address of the server.
func mountNFS(ctx context.Context, server, path, dir string, o nfsOptions) error {
	if strings.ContainsAny(server, ", \t\n\x00") || strings.HasPrefix(server, "-") || !strings.HasPrefix(path, "/") || strings.ContainsRune(path, 0) {
		return errors.New("nfs.server must be a name or an address, and nfs.path an absolute path")
	}
	ctx, cancel := context.WithTimeout(ctx, nfsDialTimeout)
	defer cancel()
	addr, versions, err := o.locate(ctx, server)
	if err != nil {
		return err
	}
	return negotiate(versions, func(version string) error {
		data := strings.Join(slices.Concat(o.data, []string{version, "addr=" + addr}), ",")
		if len(data) > maxOptionBytes {
			return fmt.Errorf("mountOptions are longer than the %d bytes that the kernel accepts", maxOptionBytes)
		}
		return o.explain(version, unix.Mount(nfsSource(server, path), dir, "nfs", o.flags, data))
	})
}

// explain adds the cause to a mount error that seems to be the server's, but may be the host's.
func (o nfsOptions) explain(version string, err error) error {
	// The kernel's lock manager registers with the host's rpcbind, and fails the mount with the error of that call.
	isV3 := strings.HasSuffix(version, "=3") || version == "v3"
	needsRpcbind := isV3 && !slices.Contains(o.data, "nolock")
	switch {
	case errors.Is(err, unix.ENODEV):
		return fmt.Errorf("%w: the host's kernel has no NFS support", err)
	case needsRpcbind && (errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ETIMEDOUT)):
		return fmt.Errorf("%w: NFS version 3 needs rpcbind on this host as well as on the server: install nfs-common or nfs-utils and start rpc-statd, "+
			"or add nolock to a PersistentVolume's mountOptions if no other client needs to see its locks", err)
	default:
		return err
	}
}

// negotiate calls mount with each version until one works, by the rules of mount.nfs. A version that is
// unsupported or denied leads to the next. ENOENT and EPERM lead straight to version 3: a server returns them for
// an export that it offers only with that version.
func negotiate(versions []string, mount func(version string) error) error {
	if len(versions) == 1 {
		return mount(versions[0])
	}
	var failures []string
	for i := 0; ; i++ {
		err := mount(versions[i])
		if err == nil {
			return nil
		}
		failed := versions[i]
		v3 := slices.Index(versions, nfsV3)
		unsupported := errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EACCES)
		maybeOnlyV3 := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EPERM)
		switch {
		case unsupported && i < len(versions)-1: // continue with the next version
		case maybeOnlyV3 && i < v3:
			i = v3 - 1 // the loop's increment leads to version 3
		default:
			return fmt.Errorf("%s%s: %w", strings.Join(failures, ""), failed, err)
		}
		failures = append(failures, fmt.Sprintf("%s: %v; ", failed, err))
	}
}

// locate returns the server's address and the versions to try. A server that refuses connections to
// the NFS port may still offer version 3 on a port that its portmapper names.
func (o nfsOptions) locate(ctx context.Context, server string) (addr string, versions []string, err error) {
	addr, err = o.reachableAddress(ctx, server, o.port)
	if errors.Is(err, unix.ECONNREFUSED) && o.portmapper != "" {
		if addr, err := o.reachableAddress(ctx, server, o.portmapper); err == nil {
			return addr, []string{nfsV3}, nil
		}
	}
	return addr, o.versions, err
}

// reachableAddress returns the first address of the server that accepts a connection on the TCP port, or simply
// the server's first address if port is empty.
func (o nfsOptions) reachableAddress(ctx context.Context, server, port string) (string, error) {
	addrs, err := lookUp(ctx, cmp.Or(o.family, "ip"), server)
	if err != nil {
		return "", fmt.Errorf("resolve nfs.server %s: %w", server, err)
	}
	var errs []error
	for _, addr := range addrs {
		addr = addr.Unmap()
		if port == "" {
			return addr.String(), nil
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(addr.String(), port))
		if err == nil {
			return addr.String(), conn.Close()
		}
		errs = append(errs, err)
	}
	return "", fmt.Errorf("nfs.server %s cannot be reached: %w", server, errors.Join(errs...))
}

// lookUp returns the addresses of a server in the family "ip", "ip4" or "ip6". Go's resolver reads only the hosts file
// and DNS, so after a failure getent queries the host's other name services, such as mDNS.
func lookUp(ctx context.Context, family, server string) ([]netip.Addr, error) {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, family, server)
	if err == nil {
		return addrs, nil
	}

	database := map[string]string{"ip": "ahosts", "ip4": "ahostsv4", "ip6": "ahostsv6"}[family]
	output, _ := exec.CommandContext(ctx, "getent", database, server).Output() // The resolver's error says more.
	for line := range strings.Lines(string(output)) {
		first, _, _ := strings.Cut(line, " ")
		if addr, err := netip.ParseAddr(first); err == nil && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		return nil, err
	}
	return addrs, nil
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
		// MNT_FORCE aborts hung requests, including the call above, which still references the mount.
		err = unix.EBUSY
		for errors.Is(err, unix.EBUSY) && ctx.Err() == nil {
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
