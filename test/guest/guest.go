// Package guest provides a small virtual machine for tests that the host cannot run: another kernel
// with only cgroup v2, file systems with project quota, no network, a reboot, a power cut.
//
// It uses qemu without hardware acceleration, so it runs wherever qemu does, as any user. The
// kernel is unpacked from a distribution package. The root file system is in memory and consists of
// busybox, a few host binaries and the code under test. Only disks persist across boots. The
// machine is about ten times slower than its host, so use generous deadlines.
//
// NewDebian prepares a full distribution instead, with systemd, a firewall and a root disk.
//
// Tests call New or NewDebian, Machine.Boot and Machine.Run. For interactive use, run "make guest".
package guest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/test/guest/wire"
)

const (
	// bootTimeout bounds a boot and a shutdown. An idle host boots Debian in under a minute.
	bootTimeout = 15 * time.Minute

	defaultCPUs = 2

	// driveOptions precede the path of a disk. With cache=unsafe, a flush in the guest does not wait for the host's
	// disk, which other work can stall for minutes. Only a crash of the host would lose data.
	driveOptions = "format=raw,cache=unsafe,file="

	initPackage = "github.com/holdfast-dev/holdfast/test/guest/init"
)

// ErrOff is returned by Run while the machine is off: not booted, or its power
// was cut.
var ErrOff = errors.New("the machine is off")

// Config describes a machine.
type Config struct {
	// Dir holds the disks and the console log. It must exist.
	Dir string
	// Files are extra files to install: absolute path in the machine → file or directory on the
	// host.
	Files map[string]string
	// Disks persist across reboots and power cuts. Their devices are /dev/vda, vdb ….
	Disks []wire.Disk
	// MemoryMiB includes the root file system; default 2048.
	MemoryMiB int
}

// A Machine is one virtual machine. It is not safe for concurrent use.
type Machine struct {
	cfg        Config
	platform   platform
	cpus       int
	hostCPU    int // see nextHostCPU
	kernel     kernel
	qemuArgs   []string // the root file system and the network
	kernelArgs []string

	virtualClock bool // see DebianConfig

	// Set while the machine is running:
	qemu    *exec.Cmd
	stdin   io.WriteCloser
	answers chan wire.Answer // closed when the machine has stopped
	ended   chan error       // receives qemu's exit status once
	uptime  time.Duration    // of the last Answer
}

// New prepares a machine without starting it. On first use it downloads the kernel package and
// builds the root file system.
func New(ctx context.Context, cfg Config) (*Machine, error) {
	if cfg.MemoryMiB == 0 {
		cfg.MemoryMiB = 2048
	}
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	m := &Machine{cfg: cfg, platform: platforms[amd64], cpus: defaultCPUs}
	if m.hostCPU, err = nextHostCPU(); err != nil {
		return nil, err
	}
	if m.kernel, err = fetchKernel(ctx, cache); err != nil {
		return nil, fmt.Errorf("the machine's kernel: %w", err)
	}
	initProgram := filepath.Join(cfg.Dir, "init")
	if err := Compile(ctx, initProgram, "build", initPackage); err != nil {
		return nil, err
	}
	img, err := newImage(ctx, m.kernel, initProgram, cfg.Files)
	var initrd string
	if err == nil {
		initrd, err = img.build(cache)
	}
	if err != nil {
		return nil, fmt.Errorf("the machine's root file system: %w", err)
	}
	m.qemuArgs = []string{"-initrd", initrd, "-nic", "none"}
	for i, disk := range cfg.Disks {
		if err := makeDisk(m.disk(i), disk); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// Fetch downloads what New and NewDebian would download, so that they need no network later.
func Fetch(ctx context.Context) error {
	cache, err := cacheDir()
	if err != nil {
		return err
	}
	k, err := fetchKernel(ctx, cache)
	if err == nil {
		_, err = fetchDebian(ctx, cache, k)
	}
	return err
}

// cacheDir returns the directory of the files that all machines share.
func cacheDir() (string, error) {
	user, err := os.UserCacheDir()
	return filepath.Join(user, "holdfast-guest"), err
}

// Compile builds a static binary for an amd64 machine with "go build", or a package's tests with "go
// test -c".
func Compile(ctx context.Context, program string, args ...string) error {
	return compile(ctx, amd64, program, args...)
}

func compile(ctx context.Context, arch, program string, args ...string) error {
	// Without debug information the binary is faster to link, copy and load.
	words := append(append([]string{}, args[:len(args)-1]...), "-ldflags=-s -w", "-o", program, args[len(args)-1])
	cmd := exec.CommandContext(ctx, "go", words...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOARCH="+arch)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(words, " "), err, out)
	}
	return nil
}

func makeDisk(path string, disk wire.Disk) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(disk.MiB)<<20), f.Close()) // sparse
}

func (m *Machine) disk(i int) string { return filepath.Join(m.cfg.Dir, fmt.Sprintf("disk%d.img", i)) }

// ConsoleLog returns the path of the kernel and init output of this and earlier boots.
func (m *Machine) ConsoleLog() string { return filepath.Join(m.cfg.Dir, "console.log") }

// Boot starts the machine and returns once it accepts requests. The machine runs until CutPower is
// called or ctx is done.
func (m *Machine) Boot(ctx context.Context) error {
	log, err := os.OpenFile(m.ConsoleLog(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	pinned := append([]string{"--cpu-list", strconv.Itoa(m.hostCPU), m.platform.qemu}, m.arguments()...)
	cmd := exec.CommandContext(ctx, "taskset", append(pinned, "-append", m.parameters("loglevel=5"),
		"-chardev", "file,id=console,append=on,path="+m.ConsoleLog(), "-serial", "chardev:console",
		"-chardev", "stdio,id=control,signal=off", "-device", "virtio-serial-pci",
		"-device", "virtserialport,chardev=control,name="+wire.Port)...)
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if m.stdin, err = cmd.StdinPipe(); err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	m.qemu, m.answers, m.ended = cmd, make(chan wire.Answer), make(chan error, 1)
	// Exits with qemu; the caller that stops qemu drains the remaining messages.
	go read(stdout, m.answers, func() { m.ended <- cmd.Wait() })

	timer := time.NewTimer(bootTimeout)
	defer timer.Stop()
	select {
	case answer, ok := <-m.answers:
		if ok && answer.Ready {
			m.uptime = answer.Uptime
			return nil
		}
		err = errors.Join(errors.New("the machine stopped during boot"), m.off())
	case <-timer.C:
		err = errors.Join(fmt.Errorf("the machine did not boot within %v", bootTimeout), m.CutPower())
	}
	return m.withConsole(err)
}

// read forwards the machine's messages until it stops.
func read(from io.Reader, to chan<- wire.Answer, wait func()) {
	defer close(to)
	defer wait()
	for in := json.NewDecoder(from); ; {
		var answer wire.Answer
		if err := in.Decode(&answer); err != nil {
			return
		}
		to <- answer
	}
}

// arguments returns qemu's arguments, except those for the console.
func (m *Machine) arguments() []string {
	args := []string{
		"-nodefaults", "-no-user-config", "-no-reboot", "-display", "none",
		"-machine", m.platform.machine, "-cpu", m.platform.cpu,
		"-smp", strconv.Itoa(m.cpus), "-m", strconv.Itoa(m.cfg.MemoryMiB),
		"-kernel", m.kernel.image, "-device", "virtio-rng-pci",
		// Linux patches its own code, for example when the last cpuset is removed. If each CPU has a thread,
		// QEMU 7.2 can go on running the half-patched instruction, and the kernel panics or locks up.
		"-accel", "tcg,thread=single",
	}
	if m.virtualClock {
		args = append(args, "-icount", "shift=0")
	}
	args = append(args, m.qemuArgs...)
	for i := range m.cfg.Disks {
		// Disk writes reach at least the host's page cache, so killing qemu loses only what the
		// guest kernel had not written yet.
		args = append(args, "-drive", "if=virtio,"+driveOptions+m.disk(i))
	}
	return args
}

// parameters returns the kernel command line.
func (m *Machine) parameters(more string) string {
	disks, err := wire.DisksParameter(m.cfg.Disks)
	if err != nil {
		panic(err) // strings and numbers always encode
	}
	const needed = "panic=-1"
	// These options, and a CPU without AVX, save a tenth of the emulation time. With two CPUs the
	// kernel would distrust the TSC and query an emulated device on every clock read.
	const faster = "tsc=reliable cryptomgr.notests mitigations=off init_on_alloc=0 nokaslr norandmaps audit=0"
	return strings.Join(append([]string{"console=" + m.platform.console, needed, faster, disks, more}, m.kernelArgs...), " ")
}

// withConsole appends the tail of the console log to an error.
func (m *Machine) withConsole(err error) error {
	data, readErr := os.ReadFile(m.ConsoleLog())
	if readErr != nil {
		return errors.Join(err, readErr)
	}
	const enough = 4000
	if len(data) > enough {
		data = data[len(data)-enough:]
	}
	return fmt.Errorf("%w\nconsole:\n%s", err, data)
}
