// Package preflight is what a kubelet's configuration asks of its machine: why it
// does not start there, what is to be told of it, and what the kubelet's own
// process is given.
//
// Read reads the machine; the rest but Settle is pure.
package preflight

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/opencontainers/cgroups"
	"k8s.io/kubelet/config/v1beta1"
)

// A Host is what matters of a machine.
type Host struct {
	CgroupV2 bool     // all controllers are in the unified hierarchy
	Swaps    []string // files and devices to which memory is swapped
	// NoSwapControl says that the memory controller of cgroup v2 cannot limit swap.
	NoSwapControl bool
	// Untuned are those of tunables that the kernel has at another value.
	Untuned []string
}

// tunables are the settings of the kernel that the upstream kubelet makes, or under
// protectKernelDefaults insists on. We never make them: kernel.panic reboots a machine.
var tunables = []string{
	"vm.overcommit_memory=1", "vm.panic_on_oom=0", "kernel.panic=10", "kernel.panic_on_oops=1",
	"kernel.keys.root_maxkeys=1000000", "kernel.keys.root_maxbytes=25000000",
}

// Read returns what matters of this machine.
func Read() (Host, error) {
	swaps, err := os.ReadFile("/proc/swaps")
	if err != nil && !errors.Is(err, os.ErrNotExist) { // a kernel without swap has no such file
		return Host{}, fmt.Errorf("see whether the machine swaps: %w", err)
	}
	return Host{
		CgroupV2: cgroups.IsCgroup2UnifiedMode(), Swaps: parseSwaps(swaps),
		NoSwapControl: lacksSwapControl(os.DirFS("/sys/fs/cgroup")), Untuned: untuned(os.DirFS("/proc/sys")),
	}, nil
}

// lacksSwapControl goes by the groups below the root, which has no limits itself.
func lacksSwapControl(hierarchy fs.FS) bool {
	memory, _ := fs.Glob(hierarchy, "*/memory.max") // fails only for a bad pattern
	swap, _ := fs.Glob(hierarchy, "*/memory.swap.max")
	return len(memory) > 0 && len(swap) == 0
}

func untuned(sysctls fs.FS) []string {
	return slices.DeleteFunc(slices.Clone(tunables), func(setting string) bool {
		name, want, _ := strings.Cut(setting, "=")
		has, err := fs.ReadFile(sysctls, strings.ReplaceAll(name, ".", "/"))
		return errors.Is(err, fs.ErrNotExist) || strings.TrimSpace(string(has)) == want
	})
}

// parseSwaps returns the names in /proc/swaps, whose first line is a head.
func parseSwaps(text []byte) []string {
	var names []string
	for i, line := range bytes.Split(text, []byte("\n")) {
		if fields := strings.Fields(string(line)); i > 0 && len(fields) > 0 {
			names = append(names, fields[0])
		}
	}
	return names
}

// Refuses returns all reasons why a kubelet of this configuration, which has its
// defaults, does not start on the machine.
func (h Host) Refuses(k *v1beta1.KubeletConfiguration) error {
	var errs []error
	if !h.CgroupV2 && *k.FailCgroupV1 {
		errs = append(errs, errors.New("kubelet is configured to not run on a host using cgroup v1: boot with cgroup v2 (kernel parameter systemd.unified_cgroup_hierarchy=1), or write failCgroupV1: false"))
	}
	if !h.CgroupV2 && k.SingleProcessOOMKill != nil && !*k.SingleProcessOOMKill {
		errs = append(errs, errors.New("singleProcessOOMKill: false is not possible with cgroup v1: leave it out"))
	}
	if len(h.Swaps) > 0 && *k.FailSwapOn {
		errs = append(errs, fmt.Errorf("the machine swaps to %s: turn that off with swapoff -a and take it out of /etc/fstab, or write failSwapOn: false", strings.Join(h.Swaps, ", ")))
	}
	if len(h.Untuned) > 0 && k.ProtectKernelDefaults {
		errs = append(errs, fmt.Errorf("protectKernelDefaults: %s", h.tune()))
	}
	return errors.Join(errs...)
}

// Warnings returns what an operator is to know of the machine.
func (h Host) Warnings() []string {
	var all []string
	if !h.CgroupV2 {
		all = append(all, "the machine uses cgroup v1, which Kubernetes will not support much longer: boot with cgroup v2")
	}
	if !h.CgroupV2 && len(h.Swaps) > 0 {
		all = append(all, "pods may be swapped out: only cgroup v2 keeps them from that")
	}
	if h.NoSwapControl && len(h.Swaps) > 0 {
		all = append(all, "pods may be swapped out, as the kernel does not account for swap: boot with the kernel parameter swapaccount=1")
	}
	if len(h.Untuned) > 0 {
		all = append(all, h.tune())
	}
	return all
}

func (h Host) tune() string {
	return fmt.Sprintf("the kernel is not set as on other Kubernetes nodes: write %s into a file in /etc/sysctl.d, and run sysctl --system", strings.Join(h.Untuned, ", "))
}

// Settle gives this process the OOM score and the number of open files that the
// configuration says. What cannot be given, for want of CAP_SYS_RESOURCE most
// often, is an error each; the kubelet works all the same.
func Settle(k *v1beta1.KubeletConfiguration) []error {
	var errs []error
	if err := setOOMScore("/proc/self/oom_score_adj", int(*k.OOMScoreAdj)); err != nil {
		errs = append(errs, fmt.Errorf("oomScoreAdj %d: %w", *k.OOMScoreAdj, err))
	}
	if err := setOpenFiles(uint64(k.MaxOpenFiles)); err != nil { //nolint:gosec // not negative: validated
		errs = append(errs, fmt.Errorf("maxOpenFiles %d: %w", k.MaxOpenFiles, err))
	}
	return errs
}

// setOOMScore writes the score of a process if it has another.
func setOOMScore(file string, score int) error {
	has, err := os.ReadFile(file)
	if err == nil && strings.TrimSpace(string(has)) == strconv.Itoa(score) {
		return nil
	}
	return os.WriteFile(file, []byte(strconv.Itoa(score)), 0o644) //nolint:gosec // a file of the kernel
}

// setOpenFiles lets this process have n files open at once. If it may not raise
// its bound it gets what is below that.
func setOpenFiles(n uint64) error {
	err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: n})
	if err == nil {
		return nil
	}
	var has syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &has) == nil && has.Max >= n {
		return syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: has.Max})
	}
	return fmt.Errorf("the bound of this process is %d: %w", has.Max, err)
}
