package runtimehost

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/payload"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// FindRuntimeDir returns the directory of the bundled binaries. That is $HOLDFAST_RUNTIME_DIR, if it is
// set. Otherwise, an executable that carries the binaries unpacks them to [UnpackedDir]. Any other
// executable uses runtime/ next to itself, libexec/holdfast under its prefix, or /usr/libexec/holdfast.
func FindRuntimeDir() (string, error) {
	if dir := os.Getenv("HOLDFAST_RUNTIME_DIR"); dir != "" {
		return filepath.Abs(dir)
	}
	exe, err := os.Executable() // with links resolved
	if err != nil {
		return "", fmt.Errorf("find the bundled container runtime: %w", err)
	}
	if dir, err := unpackRuntime(exe); !errors.Is(err, payload.ErrNone) {
		return dir, err
	}

	candidates := runtimeDirs(exe)
	for _, dir := range candidates {
		if _, err := os.Stat(filepath.Join(dir, "containerd")); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("no bundled container runtime in %s: %s, or use an external runtime with --container-runtime-endpoint",
		strings.Join(candidates, " or "), runtimeRemedy(exe))
}

// FindProgram returns the path of a bundled program, for a command that needs no root and changes nothing. If the
// executable carries the runtime, only that program is unpacked, into the caller's temporary directory.
func FindProgram(name, tempDir string) (string, error) {
	if os.Getenv("HOLDFAST_RUNTIME_DIR") == "" {
		if carried, err := payload.Open("/proc/self/exe"); err == nil {
			defer carried.Close() //nolint:errcheck // it was only read
			return carried.UnpackFile(name, tempDir)
		}
	}
	dir, err := FindRuntimeDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	_, err = os.Stat(path)
	return path, err
}

// RuntimeRemedy returns the remedy for a bundled runtime that is missing or incomplete.
func RuntimeRemedy() shellword.Remedy {
	exe, _ := os.Executable() // An unknown path gets the remedy of an installed binary.
	return runtimeRemedy(exe)
}

// runtimeRemedy is RuntimeRemedy for the binary at exe. It names make only for a binary in a checkout.
func runtimeRemedy(exe string) shellword.Remedy {
	dir := filepath.Dir(exe)
	isCheckout := func(dir string) bool {
		_, err := os.Stat(filepath.Join(dir, "runtime", "build.sh"))
		return filepath.IsAbs(dir) && err == nil
	}
	switch parent := filepath.Dir(dir); {
	case filepath.Base(dir) == "bin" && isCheckout(parent):
		return shellword.Remedyf(`run "make runtime" in %s`, parent)
	case isCheckout(dir): // "go build" puts the binary there.
		return shellword.Remedyf(`run "make runtime" in %s, and set HOLDFAST_RUNTIME_DIR to %s`, dir, filepath.Join(dir, "bin", "runtime"))
	default:
		return "reinstall Holdfast, or set HOLDFAST_RUNTIME_DIR to the runtime's directory"
	}
}

// runtimeDirs returns the directories that may contain the runtime of the binary at exe, best first.
func runtimeDirs(exe string) []string {
	dir := filepath.Dir(exe)
	dirs := []string{filepath.Join(dir, "runtime")}
	// Only a bin directory has an installation prefix. The parent of another directory may be writable
	// by anyone.
	if prefix, base := filepath.Split(dir); base == "bin" {
		dirs = append(dirs, filepath.Join(prefix, "libexec", "holdfast"))
	}
	return slices.Compact(append(dirs, "/usr/libexec/holdfast"))
}

// UnpackedDir returns where the executable at a path unpacks the runtime that it carries. It does not
// depend on the version, because running shims remember the path of runc.
func UnpackedDir(executable string) string {
	return fmt.Sprintf("/var/lib/holdfast-runtime/%.4x", sha256.Sum256([]byte(executable)))
}

func unpackRuntime(executable string) (string, error) {
	carried, err := payload.Open("/proc/self/exe") // the executable's path may lead to a newer version by now
	if err != nil {
		return "", err
	}
	defer carried.Close() //nolint:errcheck // it was only read
	dir := UnpackedDir(executable)
	if err := carried.Unpack(dir); err != nil {
		return "", fmt.Errorf("unpack the container runtime, which needs root: %w", err)
	}
	return dir, nil
}
