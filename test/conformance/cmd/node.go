package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/conformance"
)

// binaries returns the paths of the files that the test images are built from.
func (o options) binaries() conformance.Binaries {
	return conformance.Binaries{
		Agnhost: o.tool("agnhost"), NoNewPrivs: o.tool("nonewprivs"), DevicePlugin: o.tool("sample-device-plugin"),
		Fetch: o.tool("fetch"), CertDir: o.tool(""), APIServer: o.tool("sample-apiserver"), ControlPlane: o.tool("controlplane"),
		Pause: filepath.Join(o.bin, "runtime", "demo"), Busybox: "/bin/busybox",
	}
}

// withNode starts a node that has the images, calls f, and removes the node. An empty
// resolvConf selects the host's resolvers.
func withNode(ctx context.Context, o options, images []ociimage.Image, resolvConf string, f func(conformance.Access) error) (err error) {
	mirror := conformance.Mirror(ctx, images)
	defer mirror.Close()
	if conformance.InGuest() {
		images = conformance.GuestPreload(images)
	}
	if conformance.InHost() {
		return (&conformance.Joined{Bin: o.bin, Dir: o.out, Mirror: mirror.URL}).Run(ctx, images, f)
	}
	n := &conformance.Node{Binary: filepath.Join(o.bin, "holdfast"), Root: o.root, Mirror: mirror.URL, ResolvConf: resolvConf, Disks: o.disks}
	if n.Root != "" {
		if err := n.Connect(ctx); err != nil {
			return err
		}
		return f(n.Access)
	}
	if n.Root, err = os.MkdirTemp("", "holdfast-conformance-"); err != nil {
		return err
	}
	unmount, err := makeShared(n.Root)
	if err != nil {
		return errors.Join(err, os.RemoveAll(n.Root))
	}
	fmt.Fprintf(os.Stderr, "starting a node in %s\n", n.Root)
	defer func() {
		if o.keep {
			fmt.Fprintf(os.Stderr, "the node is still running: reuse it with -root %[1]s; remove it with: %[2]s uninstall --yes --root-dir %[1]s; umount %[1]s; rm -r %[1]s\n", n.Root, n.Binary)
			return
		}
		err = errors.Join(err, n.Remove(context.WithoutCancel(ctx), filepath.Join(o.out, "node.log")), unmount(), os.RemoveAll(n.Root))
	}()
	if err := n.Start(ctx, images); err != nil {
		return err
	}
	return f(n.Access)
}

// makeShared turns dir into a shared mount, so that pods' mounts propagate as they do
// on a host with systemd.
func makeShared(dir string) (unmount func() error, err error) {
	if err := syscall.Mount(dir, dir, "", syscall.MS_BIND, ""); err != nil {
		return nil, fmt.Errorf("bind mount %s: %w", dir, err)
	}
	unmount = func() error { return syscall.Unmount(dir, syscall.MNT_DETACH) }
	if err := syscall.Mount("", dir, "", syscall.MS_SHARED, ""); err != nil {
		return nil, errors.Join(fmt.Errorf("make mount %s shared: %w", dir, err), unmount())
	}
	return unmount, nil
}
