package guest

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The architectures, as Go and Debian name them.
const (
	amd64 = "amd64"
	arm64 = "arm64"
)

// A platform is the emulated hardware of an architecture.
type platform struct {
	qemu, machine, cpu string
	console            string // the serial port's device
}

// The CPUs are old models: wide vectors and pointer authentication are slow to emulate.
var platforms = map[string]platform{
	amd64: {qemu: "qemu-system-x86_64", machine: "pc", cpu: "Nehalem", console: "ttyS0"},
	arm64: {qemu: "qemu-system-aarch64", machine: "virt", cpu: "cortex-a53", console: "ttyAMA0"},
}

//go:embed debian/foreign.sh
var foreignScript string

// fetchForeignDebian returns a tar file of Debian's root file system, and its kernel, for an
// architecture that the host cannot run. It creates both in the cache directory unless they exist.
func fetchForeignDebian(ctx context.Context, cache, arch string) (root, kernelImage string, err error) {
	sum := sha256.Sum256([]byte(foreignScript))
	dir := filepath.Join(cache, fmt.Sprintf("debian-%s-%x", arch, sum[:8]))
	root, kernelImage = filepath.Join(dir, "root.tar"), filepath.Join(dir, "vmlinuz")
	if _, err := os.Stat(dir); err == nil {
		return root, kernelImage, nil
	}
	goMod, err := output(ctx, "", "go", "env", "GOMOD")
	if err != nil {
		return "", "", err
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", "", err
	}
	work, err := os.MkdirTemp(cache, "fetch-")
	if err != nil {
		return "", "", err
	}
	defer func() { _ = os.RemoveAll(work) }()
	sysroot := filepath.Join(filepath.Dir(strings.TrimSpace(goMod)), "hack", "sysroot")
	if _, err := output(ctx, work, "sh", "-ec", foreignScript, "foreign.sh", arch, sysroot); err != nil {
		return "", "", err
	}
	return root, kernelImage, os.Rename(work, dir)
}
