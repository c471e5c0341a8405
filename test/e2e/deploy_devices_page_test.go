//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

const devicesPage = "deploy/devices.md"

// plugSerialDevice creates a pseudo-terminal and a link to it, as udev does for a USB serial
// adapter. It returns the other end of the line.
func plugSerialDevice(t *testing.T, link string) *os.File {
	t.Helper()
	line, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = line.Close() })
	if err := unix.IoctlSetPointerInt(int(line.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(int(line.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(fmt.Sprintf("/dev/pts/%d", number), link); err != nil {
		t.Fatal(err)
	}
	return line
}

// TestDevicesPageUSB follows docs/deploy/devices.md for a serial device, which it then unplugs and
// plugs in again under another number.
func TestDevicesPageUSB(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.mustShell(r.paths.Replace("docker save myapp:1 | holdfast image load"))
	r.paths = strings.NewReplacer("/dev/serial/by-id", r.home, "/var/lib/holdfast", r.root)
	link := filepath.Join(r.home, "usb-Example_Zigbee_1234-if00-port0")
	wantReceived := func(line *os.File, text string) {
		t.Helper()
		if _, err := fmt.Fprintln(line, text); err != nil {
			t.Fatal(err)
		}
		r.awaitText("holdfast kubectl exec deployment/zigbee -- busybox head -n 1 /dev/zigbee", text)
	}

	first := plugSerialDevice(t, link)
	r.follow(r.section(devicesPage, "A USB device"))
	wantReceived(first, "first")

	if err := os.Remove(link); err != nil {
		t.Fatal(err)
	}
	r.awaitText("holdfast status", "WouldNotRestart")
	r.follow(r.section(devicesPage, "Unplugged devices"))
	r.awaitText("holdfast status || true", "MountFailed", "usb-Example_Zigbee")
	second := plugSerialDevice(t, link)
	wantReceived(second, "second")
}

// TestDevicesPageGPU follows docs/deploy/devices.md for /dev/dri. The node of a loop device stands
// in for the GPU's, because a container may open neither by default.
func TestDevicesPageGPU(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.mustShell(r.paths.Replace("docker save myapp:1 | holdfast image load"))
	dri := filepath.Join(r.home, "dri")
	r.paths = strings.NewReplacer("path: /dev/dri", "path: "+dri, "%g /dev/dri", "%g "+dri, "/var/lib/holdfast", r.root)
	const renderGroup = "993"
	r.mustShell(fmt.Sprintf("mkdir -m 755 %[1]s; cd %[1]s; cp -a %[2]s renderD128; chmod 660 renderD128; chgrp %[3]s renderD128", dri, testenv.LoopDevice(t, 1<<20), renderGroup))

	steps := r.section(devicesPage, "A GPU")
	if err := containsAll(r.follow(steps), "opened"); err != nil {
		t.Fatal(err)
	}

	// The page's last section names the error that each missing setting causes.
	manifest, open := read(t, r.root+"/manifests/player.yaml"), steps[len(steps)-1]
	for _, mistake := range []struct{ setting, replacement, want string }{
		{"privileged: true", "privileged: false", "Operation not permitted"},
		{"[" + renderGroup + "]", "[]", "Permission denied"},
	} {
		r.write("player.yaml", strings.Replace(manifest, mistake.setting, mistake.replacement, 1))
		r.awaitText("set +e\n"+open+"true", mistake.want)
	}
}
