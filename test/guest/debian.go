package guest

import (
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

var (
	//go:embed debian/bootstrap.sh
	bootstrapScript string
	//go:embed debian/disk.sh
	diskScript string
)

// HostAddress is the address at which a Debian machine reaches DebianConfig.HostPorts.
const HostAddress = "10.0.2.100"

// DebianConfig describes a machine that runs Debian.
type DebianConfig struct {
	// Dir holds the disk and the console log. It must exist.
	Dir string
	// Files are extra files on the disk: absolute path in the machine → file or directory on the
	// host.
	Files map[string]string
	// Packages are further Debian packages, for amd64.
	Packages []string
	// KernelArgs are added to the kernel's command line, such as systemd.mask=firewalld.service.
	KernelArgs []string
	// HostPorts are TCP ports on the host's loopback address that the machine reaches at HostAddress.
	HostPorts []int
	// Arch is amd64, the default, or arm64. An arm64 machine has neither AppArmor nor firewalld.
	Arch string
	// CPUs defaults to 2, and MemoryMiB to 3072. The machine has no swap.
	CPUs, MemoryMiB int
	// VirtualClock advances the clock of a busy machine by a nanosecond for each instruction, so that
	// timeouts in the machine depend on neither the emulator's speed nor the host's load. The time
	// of day falls behind the host's. It needs CPUs to be 1: QEMU 7.2 would starve the others.
	VirtualClock bool
}

// NewDebian prepares a machine like a user's host, without starting it: Debian 13 on a persistent root
// disk, with systemd, /tmp in memory, AppArmor as Ubuntu configures it, firewalld, and an uplink that
// DHCP configures and that leads nowhere. On first use it installs Debian into the cache, from the
// host's mirror.
//
// Boot returns before systemd has started all units; "systemctl is-system-running --wait" waits for
// them.
func NewDebian(ctx context.Context, cfg DebianConfig) (*Machine, error) {
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	arch := cmp.Or(cfg.Arch, amd64)
	m := &Machine{
		cfg:      Config{Dir: cfg.Dir, MemoryMiB: cmp.Or(cfg.MemoryMiB, 3072)},
		platform: platforms[arch],
		cpus:     cmp.Or(cfg.CPUs, defaultCPUs),

		virtualClock: cfg.VirtualClock,
	}
	if m.hostCPU, err = nextHostCPU(); err != nil {
		return nil, err
	}
	agent := filepath.Join(cfg.Dir, "init")
	files := map[string]string{"/usr/local/libexec/guest-agent": agent}
	maps.Copy(files, cfg.Files)
	var base string
	switch arch {
	case amd64:
		if m.kernel, err = fetchKernel(ctx, cache); err != nil {
			return nil, fmt.Errorf("the machine's kernel: %w", err)
		}
		// Upstream's node tests check the kernel's configuration.
		config := "config-" + m.kernel.version
		files["/boot/"+config] = filepath.Join(filepath.Dir(m.kernel.image), config)
		base, err = fetchDebian(ctx, cache, m.kernel, cfg.Packages...)
	case arm64:
		base, m.kernel.image, err = fetchForeignDebian(ctx, cache, arch)
	default:
		return nil, fmt.Errorf("invalid architecture %q: want amd64 or arm64", arch)
	}
	if err != nil {
		return nil, fmt.Errorf("install Debian: %w", err)
	}
	if err := compile(ctx, arch, agent, "build", initPackage); err != nil {
		return nil, err
	}
	disk := filepath.Join(cfg.Dir, "root.img")
	argv := []string{"sh", "-ec", "PATH=$PATH:/usr/sbin\n" + diskScript, "disk.sh", disk, base}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		argv = append(argv, path, files[path])
	}
	if os.Geteuid() != 0 {
		argv = append([]string{"fakeroot"}, argv...)
	}
	if _, err := output(ctx, "", argv[0], argv[1:]...); err != nil {
		return nil, fmt.Errorf("create the root disk: %w", err)
	}
	m.qemuArgs = []string{
		// The kernel has NVMe and ext4 built in, so it needs no initramfs.
		"-drive", "if=none,id=root," + driveOptions + disk, "-device", "nvme,drive=root,serial=root",
		"-netdev", uplink(cfg.HostPorts), "-device", "virtio-net-pci,netdev=uplink,romfile=",
	}
	m.kernelArgs = append([]string{
		"root=/dev/nvme0n1", "rootwait", "rw",
		// A stall of the host would trigger these.
		"systemd.service_watchdogs=0", "nvme_core.io_timeout=600",
		// Progress animations and login prompts only take CPU time.
		"systemd.show_status=error", "systemd.mask=getty.target",
	}, cfg.KernelArgs...)
	return m, nil
}

// uplink returns QEMU's options for a network from which no packet reaches the host or its network,
// except connections to hostPorts.
func uplink(hostPorts []int) string {
	options := []string{"user,id=uplink,restrict=on,ipv6=off"}
	for _, port := range hostPorts {
		// QEMU runs a command for each connection. It would connect to an address only once.
		options = append(options, fmt.Sprintf("guestfwd=tcp:%s:%d-cmd:busybox nc 127.0.0.1 %[2]d", HostAddress, port))
	}
	return strings.Join(options, ",")
}

// fetchDebian returns a tar file of Debian's root file system with the modules of k. It creates the
// file in the cache directory unless it exists.
func fetchDebian(ctx context.Context, cache string, k kernel, packages ...string) (string, error) {
	extra := strings.Join(packages, ",")
	sum := sha256.Sum256([]byte(suite + k.version + bootstrapScript + extra))
	path := filepath.Join(cache, fmt.Sprintf("debian-%x.tar", sum[:8]))
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	mirror, err := hostMirror(ctx)
	if err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(cache, "fetch-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(work) }()
	if _, err := output(ctx, work, "sh", "-ec", bootstrapScript, "bootstrap.sh", "root.tar", suite, mirror, k.modules, extra); err != nil {
		return "", err
	}
	return path, os.Rename(filepath.Join(work, "root.tar"), path)
}

// hostMirror returns the Debian mirror of the host's apt sources.
func hostMirror(ctx context.Context) (string, error) {
	out, err := output(ctx, "", "apt-get", "indextargets", "--format", "$(CODENAME) $(REPO_URI)",
		"Created-By: Packages", "Label: Debian", "Component: main")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(out) {
		// A codename with a suffix, such as -security, may have a mirror without the complete release.
		if f := strings.Fields(line); len(f) == 2 && !strings.Contains(f[0], "-") {
			return f[1], nil
		}
	}
	return "", errors.New(`the host's package lists have no Debian release: run "apt-get update" on a Debian host`)
}
