package guest

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// suite is the Debian release of every machine's kernel and packages, whichever release the host has.
const suite = "trixie"

//go:embed debian/kernel.sh
var kernelScript string

// A kernel is a distribution kernel, unpacked but never installed.
type kernel struct {
	version string
	image   string // bzImage
	modules string // directory that holds kernel/ and the module lists
}

// fetchKernel returns Debian's kernel for virtual machines, which it unpacks in the cache directory
// on first use.
func fetchKernel(ctx context.Context, cache string) (kernel, error) {
	dir, err := unpack(ctx, cache, "linux", kernelScript, amd64)
	if err != nil {
		return kernel{}, err
	}
	images, err := filepath.Glob(filepath.Join(dir, "boot", "vmlinuz-*"))
	if err != nil || len(images) != 1 {
		return kernel{}, fmt.Errorf("want one kernel in %s, found %q", dir, images)
	}
	version := strings.TrimPrefix(filepath.Base(images[0]), "vmlinuz-")
	return kernel{version: version, image: images[0], modules: filepath.Join(dir, "lib", "modules", version)}, nil
}

// unpack returns a directory in the cache with the files that a script creates from Debian's
// packages. It runs the script only if the directory does not exist, and does not need root. The
// script's arguments are arch and the path of hack/sysroot.
func unpack(ctx context.Context, cache, name, script, arch string) (string, error) {
	sum := sha256.Sum256([]byte(suite + script))
	dir := filepath.Join(cache, fmt.Sprintf("%s-%s-%x", name, arch, sum[:8]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	goMod, err := output(ctx, "", "go", "env", "GOMOD")
	if err != nil {
		return "", err
	}
	sysroot := filepath.Join(filepath.Dir(strings.TrimSpace(goMod)), "hack", "sysroot")

	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(cache, "fetch-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(work) }()
	if _, err := output(ctx, work, "env", "SUITE="+suite, "sh", "-ec", script, name, arch, sysroot); err != nil {
		return "", err
	}
	err = os.Rename(work, dir)
	if errors.Is(err, os.ErrExist) { // Another process was faster.
		return dir, nil
	}
	return dir, err
}

// output runs a host command in dir and returns its output.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", fmt.Errorf("%.200s: %w: %s", cmd, err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", program, err)
	}
	return string(out), nil
}
