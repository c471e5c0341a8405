// Package testenv gives tests access to root and real components, where the host has them.
//
// A test that needs something the host lacks is skipped, with the reason; test/runner/report turns
// the skip into a failure unless test/runner/host-gaps.txt allows it, or the run is a plain "make test". The environment variable
// HOLDFAST_REQUIRE (comma-separated) does the same for benchmarks. If HOLDFAST_LAYER is "unit",
// every such test is skipped.
package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Need skips t unless the host meets every named requirement, and fails t instead if
// HOLDFAST_REQUIRE lists the missing one. A name is root, loop, runtime (the bundled container
// runtime; see RuntimeDir), controlplane (see ControlPlane), disk (for temporary files), fuse, one of Capabilities,
// or an executable in PATH. For mkfs.xfs, mkfs.btrfs, nft, iptables-nft and iptables-legacy, the kernel must also have
// the feature.
func Need(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if os.Getenv("HOLDFAST_LAYER") == "unit" {
			t.Skipf("needs %s: the unit layer does without", name)
		}
		// The runner describes the host's kernel and packages in this variable. Reading it makes it
		// part of the key of Go's test cache.
		_ = os.Getenv("HOLDFAST_TEST_HOST")

		if err := has(name); err != nil {
			Lack(t, name, err)
		}
	}
}

// Lack is [Need] for a requirement that the test itself has found missing.
func Lack(t testing.TB, name string, evidence error) {
	t.Helper()
	if slices.Contains(required(), name) {
		t.Fatalf("needs %s, which HOLDFAST_REQUIRE promises: %v", name, evidence)
	}
	t.Skipf("needs %s: %v", name, evidence)
}

// Has reports whether the host meets every named requirement. It is for TestMain, which cannot call Need.
func Has(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return has(name) != nil })
}

func required() []string { return strings.Split(os.Getenv("HOLDFAST_REQUIRE"), ",") }

func has(name string) error {
	if probe, ok := capabilities()[name]; ok {
		return probe()
	}
	switch name {
	case "root":
		if os.Geteuid() != 0 {
			return fmt.Errorf("user id is %d", os.Geteuid())
		}
		// Root in an unprivileged container can create no mount, namespace or cgroup.
		return effective(unix.CAP_SYS_ADMIN, "CAP_SYS_ADMIN")
	case "loop":
		return canOpen("/dev/loop-control")
	case "fuse":
		return canOpen("/dev/fuse")
	case "disk":
		return tempDirIsNot(unix.TMPFS_MAGIC, "in memory")
	case "mkfs.xfs", "mkfs.btrfs":
		if _, err := exec.LookPath(name); err != nil {
			return err
		}
		return canMount(strings.TrimPrefix(name, "mkfs."))
	case "nft":
		return kernelAccepts(name, "add", "table", "inet", "probe")
	case "iptables-nft", "iptables-legacy":
		return kernelAccepts(name, "-w", "-A", "INPUT", "-j", "ACCEPT")
	case "runtime":
		if _, err := runtimeDir(); err != nil {
			return err
		}
		return tempDirIsNot(unix.OVERLAYFS_SUPER_MAGIC, "an overlay, which cannot hold the layers of containers")
	case "controlplane":
		_, err := controlPlane()
		return err
	default:
		_, err := exec.LookPath(name)
		return err
	}
}

// RuntimeDir returns the absolute path of the bundled container runtime's directory:
// HOLDFAST_RUNTIME_DIR if set, or bin/runtime in this module. It calls Need for "runtime".
func RuntimeDir(t testing.TB) string {
	t.Helper()
	Need(t, "runtime")
	dir, err := runtimeDir()
	if err != nil {
		t.Fatal(err)
	}
	testkit.DependOn(t, dir)
	return dir
}

func runtimeDir() (string, error) {
	dir := os.Getenv("HOLDFAST_RUNTIME_DIR")
	if dir == "" {
		root, err := moduleRoot()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(root, "bin", "runtime")
	}
	if _, err := os.Stat(filepath.Join(dir, "containerd")); err != nil {
		return "", fmt.Errorf("no bundled runtime (make runtime builds it): %w", err)
	}
	return filepath.Abs(dir)
}

// ControlPlane returns the absolute path of the control plane binary: HOLDFAST_CONTROLPLANE if set,
// or bin/tools/controlplane in this module. It calls Need for "controlplane".
func ControlPlane(t testing.TB) string {
	t.Helper()
	Need(t, "controlplane")
	file, err := controlPlane()
	if err != nil {
		t.Fatal(err)
	}
	testkit.DependOn(t, file)
	return file
}

func controlPlane() (string, error) {
	file := os.Getenv("HOLDFAST_CONTROLPLANE")
	if file == "" {
		root, err := moduleRoot()
		if err != nil {
			return "", err
		}
		file = filepath.Join(root, "bin", "tools", "controlplane")
	}
	if _, err := os.Stat(file); err != nil {
		return "", fmt.Errorf("no control plane (make bin/tools/controlplane builds it): %w", err)
	}
	return filepath.Abs(file)
}

// moduleRoot returns the nearest ancestor of the working directory that contains a go.mod.
func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	for err == nil {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("no go.mod above the test's directory")
		}
		dir = filepath.Dir(dir)
	}
	return "", err
}
