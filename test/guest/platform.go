package guest

import (
	"context"
	_ "embed"
	"path/filepath"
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
	dir, err := unpack(ctx, cache, "debian", foreignScript, arch)
	return filepath.Join(dir, "root.tar"), filepath.Join(dir, "vmlinuz"), err
}
