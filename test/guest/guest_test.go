//go:build guest

package guest_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/guest/wire"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// newMachine returns a machine that is not booted yet. Its power is cut when the test ends.
func newMachine(t *testing.T, cfg guest.Config) *guest.Machine {
	t.Helper()
	testenv.Need(t, "qemu-system-x86_64", "busybox", "dpkg-deb")
	cfg.Dir = t.TempDir()
	m, err := guest.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	cutPowerAtEnd(t, m)
	return m
}

// newDebian returns a Debian machine that is not booted yet. Its power is cut when the test ends.
func newDebian(t *testing.T, cfg guest.DebianConfig) *guest.Machine {
	t.Helper()
	testenv.Need(t, "dpkg-deb", "mkfs.ext4")
	if cfg.Arch == "arm64" {
		testenv.Need(t, "qemu-system-aarch64", "depmod", "systemctl")
	} else {
		testenv.Need(t, "qemu-system-x86_64", "busybox", "mmdebstrap")
	}
	cfg.Dir = t.TempDir()
	m, err := guest.NewDebian(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	cutPowerAtEnd(t, m)
	return m
}

func cutPowerAtEnd(t *testing.T, m *guest.Machine) {
	t.Cleanup(func() {
		if err := m.CutPower(); err != nil {
			t.Error(err)
		}
		if !t.Failed() {
			return
		}
		data, err := os.ReadFile(m.ConsoleLog())
		if err != nil {
			t.Error(err)
		}
		t.Logf("console tail:\n%s", tail(string(data), 6000))
	})
}

// boot starts a machine that outlives the test's context, so that a cleanup function can inspect
// it.
func boot(t *testing.T, m *guest.Machine) {
	t.Helper()
	if err := m.Boot(context.WithoutCancel(t.Context())); err != nil {
		t.Fatal(err)
	}
}

// bootDebian boots a Debian machine and waits until all its units have started.
func bootDebian(t *testing.T, m *guest.Machine) {
	t.Helper()
	boot(t, m)
	sh(t, m, "systemctl is-system-running --wait || { systemctl --failed; exit 1; }")
}

// sh runs a shell script in the machine, which must succeed, and returns its output.
func sh(t *testing.T, m *guest.Machine, script string) string {
	t.Helper()
	return run(t, m, guest.Command{Argv: []string{"sh", "-ec", script}, Timeout: waitTimeout})
}

// run runs a command in the machine, which must succeed, and returns its output.
func run(t *testing.T, m *guest.Machine, c guest.Command) string {
	t.Helper()
	result, err := m.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if result.Code != 0 {
		t.Fatalf("%s: exit code %d\n%s%s", strings.Join(c.Argv, " "), result.Code, result.Stdout, result.Stderr)
	}
	return result.Stdout
}

// TestMachine checks the properties of the machine that other tests rely on.
func TestMachine(t *testing.T) {
	m := newMachine(t, guest.Config{Disks: []wire.Disk{{MiB: 64, FS: "ext4", Mount: "/data"}}})
	boot(t, m)

	if got := sh(t, m, "cat /sys/fs/cgroup/cgroup.controllers"); !strings.Contains(got, "memory") {
		t.Errorf("controllers of cgroup v2: %q", got)
	}
	if got := sh(t, m, "ls /sys/class/net"); got != "lo\n" {
		t.Errorf("network: %q, want only loopback", got)
	}
	// The capabilities that the table of host gaps lists for "guest".
	sh(t, m, "grep -q Y /sys/module/apparmor/parameters/enabled; test -e /dev/mapper/control; grep -q nfs4 /proc/filesystems")
	sh(t, m, "iptables -t nat -A POSTROUTING -s 10.0.0.0/8 -j MASQUERADE; iptables-save -t nat")

	result, err := m.Run(t.Context(), guest.Command{Argv: []string{"sh", "-c", "cat; echo bad >&2; exit 7"}, Stdin: "in"})
	if err != nil || result != (guest.Result{Stdout: "in", Stderr: "bad\n", Code: 7}) {
		t.Errorf("Run = %+v, %v", result, err)
	}
	if _, err := m.Run(t.Context(), guest.Command{Argv: []string{"nosuch"}}); err == nil {
		t.Error("a nonexistent command succeeded")
	}
	if _, err := m.Run(t.Context(), guest.Command{Argv: []string{"sleep", "1000"}, Timeout: 1}); err == nil {
		t.Error("an endless command did not time out")
	}

	// One file is synced to disk, the other is not.
	before := sh(t, m, "echo kept > /data/kept; sync; echo lost > /data/lost; cat /proc/sys/kernel/random/boot_id")
	if err := m.CutPower(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Run(t.Context(), guest.Command{Argv: []string{"true"}}); err == nil {
		t.Error("a command ran after the power cut")
	}
	boot(t, m)
	if got := sh(t, m, "cd /data; cat lost kept also 2>&- || true"); got != "kept\n" {
		t.Errorf("after the power cut: %q, want only the synced data", got)
	}

	sh(t, m, "echo also > /data/also; sleep 100 >/dev/null 2>&1 &")
	if err := m.Reboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := sh(t, m, "cd /data; cat lost kept also 2>&- || true"); got != "kept\nalso\n" {
		t.Errorf("after the reboot: %q, want everything", got)
	}
	if after := sh(t, m, "cat /proc/sys/kernel/random/boot_id"); after == before {
		t.Error("the machine did not boot again")
	}
}
