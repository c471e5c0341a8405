package runtimehost

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// FindRuntimeDir returns the directory of the bundled binaries: $HOLDFAST_RUNTIME_DIR, runtime/
// next to the running executable, libexec/holdfast under its prefix, or /usr/libexec/holdfast.
func FindRuntimeDir() (string, error) {
	if dir := os.Getenv("HOLDFAST_RUNTIME_DIR"); dir != "" {
		return filepath.Abs(dir)
	}
	exe, err := os.Executable() // with links resolved
	if err != nil {
		return "", fmt.Errorf("find the bundled container runtime: %w", err)
	}
	candidates := runtimeDirs(exe)
	for _, dir := range candidates {
		if _, err := os.Stat(filepath.Join(dir, "containerd")); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("no bundled container runtime in %s: set HOLDFAST_RUNTIME_DIR to its directory, or use an external runtime with --container-runtime-endpoint",
		strings.Join(candidates, " or "))
}

// runtimeDirs returns the directories that may hold the runtime of the binary at exe, best first.
func runtimeDirs(exe string) []string {
	dir := filepath.Dir(exe)
	dirs := []string{filepath.Join(dir, "runtime")}
	// Only a bin directory has a prefix. The parent of another one may be /tmp.
	if prefix, base := filepath.Split(dir); base == "bin" {
		dirs = append(dirs, filepath.Join(prefix, "libexec", "holdfast"))
	}
	return slices.Compact(append(dirs, "/usr/libexec/holdfast"))
}
