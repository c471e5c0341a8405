package conformance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// guestEnv is set in a process started by Guest.Run.
const guestEnv = "HOLDFAST_CONFORMANCE_GUEST"

const (
	// guestCheckout and guestOut are the runner's working and output directories in the guest.
	guestCheckout = "/src"
	guestOut      = "/src/out"

	// guestSetupTimeout is the time that a guest gets for everything but the tests.
	guestSetupTimeout = 30 * time.Minute
)

// guestBinaries are the files in bin that the node suite uses.
var guestBinaries = []string{
	"holdfast-kubelet", "runtime",
	"tools/agnhost", "tools/controlplane", "tools/e2e_node.test", "tools/fetch", "tools/ginkgo",
	"tools/localhost.crt", "tools/localhost.key", "tools/nonewprivs", "tools/sample-device-plugin",
}

// guestSetup waits for the boot, and then prepares the guest for Joined like a systemdhost.Host.
//
// The OOM score of containerd is the lowest that it gives to a container. The quota of all pods bounds
// the tests' busy loops, which take five seconds to emulate for each second of the virtual clock.
// On that clock the disk is so fast that the I/O pressure test needs a limit to see a stall.
// The profiles of upstream's AppArmor tests have no rules for the labels that Ubuntu's setting stacks.
const guestSetup = `systemctl is-system-running --wait >/dev/null || { systemctl --failed; exit 1; }
sysctl -q kernel.apparmor_restrict_unprivileged_unconfined=0
rm /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf
mkdir -p ` + guestOut + `
ln -s systemd/system /etc/units
override() { mkdir /etc/units/$1.d; printf '[%s]\n%s\n' "$2" "$3" >/etc/units/$1.d/guest.conf; }
override kubelet-conformance.service Service StandardOutput=append:` + guestOut + `/node.log
override containerd.service Service OOMScoreAdjust=-999
override kubepods.slice Slice CPUQuota=10%
override kubepods-besteffort.slice Slice "IOWriteBandwidthMax=/dev/nvme0n1 20M"
systemctl daemon-reload
` + hostSetup + `
systemctl start containerd`

// InGuest reports whether this process was started by Guest.Run. InHost is then true too.
func InGuest() bool { return os.Getenv(guestEnv) != "" }

// FitsGuest reports whether a row's tests can run on the guest's only CPU.
func FitsGuest(r *Row) bool { return !strings.Contains(r.Location, "/cpu_manager_test.go") }

// GuestPreload returns the images that a node in the guest gets before the tests: those that most
// tests use. It pulls the others on demand, because an import takes up to a minute under emulation.
func GuestPreload(images []ociimage.Image) []ociimage.Image {
	return slices.DeleteFunc(slices.Clone(images), func(image ociimage.Image) bool {
		return !slices.Contains([]string{pauseImage, busyboxImage, agnhostImage}, image.Refs[0])
	})
}

// A Guest runs the node suite on a Joined node in the emulated Debian machine of test/guest, which
// has cgroup v2, AppArmor and every capability. Its virtual clock lets the tests keep their timeouts.
type Guest struct {
	Bin string // absolute path of the built binaries
	Out string // receives the reports and logs, and holds the results of earlier runs
	// Timeout is that of the tests.
	Timeout time.Duration
}

// Run boots a guest, runs this command again in it with args, copies its output directory to Out,
// and removes the guest. If ctx is cancelled, the guest's results are lost.
func (g Guest) Run(ctx context.Context, args []string) (err error) {
	dir, err := os.MkdirTemp("", "holdfast-conformance-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	config, err := g.config(dir)
	if err != nil {
		return err
	}
	m, err := guest.NewDebian(ctx, config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.CutPower()) }()
	if err := m.Boot(ctx); err != nil {
		return err
	}
	if _, err := runInGuest(ctx, m, guest.Command{
		Argv: []string{"sh", "-ec", guestSetup, address, NodeName}, Stdout: os.Stderr, Stderr: os.Stderr, Timeout: guestSetupTimeout,
	}); err != nil {
		return fmt.Errorf("set up the guest: %w", err)
	}
	_, err = runInGuest(ctx, m, guest.Command{
		Argv: slices.Concat([]string{"env", "-C", guestCheckout, "./conformance"}, args, []string{"-out", guestOut}),
		Env:  []string{guestEnv + "=1", hostEnv + "=1"},

		Stdout: os.Stdout, Stderr: os.Stderr, Timeout: g.Timeout + guestSetupTimeout,
	})
	if err != nil {
		err = fmt.Errorf("run the tests in the guest: %w", err)
	}
	return errors.Join(err, g.copyOut(ctx, m))
}

// config returns a machine with this command, the binaries, the table and the earlier results.
func (g Guest) config(dir string) (guest.DebianConfig, error) {
	self, err := os.Executable()
	if err != nil {
		return guest.DebianConfig{}, err
	}
	const table = "test/conformance/tests.tsv"
	config := guest.DebianConfig{
		Dir: dir, CPUs: 1, MemoryMiB: 4096, VirtualClock: true,
		Files: map[string]string{guestCheckout + "/conformance": self, guestCheckout + "/" + table: table},
	}
	for _, name := range guestBinaries {
		config.Files[guestCheckout+"/bin/"+name] = filepath.Join(g.Bin, name)
	}
	results := filepath.Join(g.Out, "results.json")
	if _, err := os.Stat(results); err == nil {
		config.Files[guestOut+"/results.json"] = results
	}
	// guestSetup replaces the uplink and the resolver. The node's directories are in /tmp, and need a disk.
	for _, unit := range []string{"firewalld.service", "systemd-resolved.service", "systemd-networkd.service", "systemd-networkd.socket", "tmp.mount"} {
		config.KernelArgs = append(config.KernelArgs, "systemd.mask="+unit)
	}
	staged := &systemdhost.Host{Dir: dir}
	config.Files["/etc/containerd"] = filepath.Join(dir, "etc/containerd")
	config.Files["/etc/cni"] = filepath.Join(dir, "etc/cni")
	config.Files["/etc/systemd/system/containerd.service"] = filepath.Join(dir, "etc/units/containerd.service")
	return config, staged.InstallContainerd(guestCheckout+"/bin/runtime", pauseImage, joinedPods)
}

// copyOut copies the reports and logs from the guest to Out.
func (g Guest) copyOut(ctx context.Context, m *guest.Machine) error {
	archive, err := runInGuest(ctx, m, guest.Command{
		Argv:   []string{"sh", "-ec", `cp -r "$0" /var/tmp/out; tar -C /var/tmp/out --exclude=list.json -cf - . | gzip -1`, guestOut},
		Stderr: os.Stderr, Timeout: guestSetupTimeout,
	})
	if err != nil {
		return fmt.Errorf("archive the guest's reports: %w", err)
	}
	if err := os.MkdirAll(g.Out, 0o755); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "tar", "-C", g.Out, "-xzf", "-")
	cmd.Stdin = strings.NewReader(archive)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("unpack the guest's reports: %w: %s", err, out)
	}
	return nil
}

// runInGuest returns the output of a command, which must succeed.
func runInGuest(ctx context.Context, m *guest.Machine, c guest.Command) (string, error) {
	result, err := m.Run(ctx, c)
	if err == nil && result.Code != 0 {
		err = fmt.Errorf("exit code %d", result.Code)
	}
	return result.Stdout, err
}
