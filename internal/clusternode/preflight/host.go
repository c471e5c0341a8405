// Package preflight checks that a host and a root directory suit a kubelet's configuration, and
// applies the configured limits to the kubelet's process.
//
// Read inspects the host; the methods of Host are pure. LockRootDir gives one agent at a time a
// root directory. All functions are safe for concurrent use.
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

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// Host contains the facts about a host that the checks need.
type Host struct {
	CgroupV2 bool     // all controllers are in the unified hierarchy
	Swaps    []string // active swap files and devices
	// NoSwapControl is set if the cgroup v2 memory controller cannot limit swap.
	NoSwapControl bool
	// Untuned lists the sysctls that differ from what the upstream kubelet sets, as NAME=VALUE with
	// the desired value.
	Untuned []string
}

// tunables are the sysctls that the upstream kubelet sets, or requires under protectKernelDefaults.
// Holdfast never sets them: kernel.panic reboots a host.
var tunables = []string{
	"vm.overcommit_memory=1", "vm.panic_on_oom=0", "kernel.panic=10", "kernel.panic_on_oops=1",
	"kernel.keys.root_maxkeys=1000000", "kernel.keys.root_maxbytes=25000000",
}

// Read inspects this host.
func Read() (Host, error) {
	swaps, err := os.ReadFile("/proc/swaps")
	if err != nil && !errors.Is(err, os.ErrNotExist) { // a kernel without swap has no such file
		return Host{}, fmt.Errorf("check for swap: %w", err)
	}
	return Host{
		CgroupV2:      cgroups.IsCgroup2UnifiedMode(),
		Swaps:         parseSwaps(swaps),
		NoSwapControl: lacksSwapControl(os.DirFS("/sys/fs/cgroup")),
		Untuned:       untuned(os.DirFS("/proc/sys")),
	}, nil
}

// lacksSwapControl checks the root cgroup's children, because the root itself has no limit files.
func lacksSwapControl(hierarchy fs.FS) bool {
	memory, _ := fs.Glob(hierarchy, "*/memory.max") // fails only for a bad pattern
	swap, _ := fs.Glob(hierarchy, "*/memory.swap.max")
	return len(memory) > 0 && len(swap) == 0
}

// untuned returns the tunables that exist in sysctls and do not have their desired value.
func untuned(sysctls fs.FS) []string {
	return slices.DeleteFunc(slices.Clone(tunables), func(setting string) bool {
		name, want, _ := strings.Cut(setting, "=")
		current, err := fs.ReadFile(sysctls, strings.ReplaceAll(name, ".", "/"))
		return errors.Is(err, fs.ErrNotExist) || strings.TrimSpace(string(current)) == want
	})
}

// parseSwaps returns the names in /proc/swaps, skipping its header line.
func parseSwaps(text []byte) []string {
	var names []string
	for i, line := range bytes.Split(text, []byte("\n")) {
		if fields := strings.Fields(string(line)); i > 0 && len(fields) > 0 {
			names = append(names, fields[0])
		}
	}
	return names
}

// Check returns every reason why a kubelet with the defaulted configuration k must not start on the
// host.
func (h Host) Check(k *v1beta1.KubeletConfiguration) error {
	var errs []error
	if !h.CgroupV2 && *k.FailCgroupV1 {
		errs = append(errs, errors.New("kubelet is configured to not run on a host using cgroup v1: boot with cgroup v2 (kernel parameter systemd.unified_cgroup_hierarchy=1), or set failCgroupV1: false"))
	}
	if !h.CgroupV2 && k.SingleProcessOOMKill != nil && !*k.SingleProcessOOMKill {
		errs = append(errs, errors.New("singleProcessOOMKill: false is not possible with cgroup v1: remove the field"))
	}
	if len(h.Swaps) > 0 && *k.FailSwapOn {
		errs = append(errs, fmt.Errorf("swap is enabled on %s: disable it with swapoff -a and remove it from /etc/fstab, or set failSwapOn: false", strings.Join(h.Swaps, ", ")))
	}
	if len(h.Untuned) > 0 && k.ProtectKernelDefaults {
		errs = append(errs, fmt.Errorf("protectKernelDefaults: %s", h.tuningAdvice()))
	}
	return errors.Join(errs...)
}

// Warnings returns the host's deviations that do not prevent a start.
func (h Host) Warnings() []string {
	var all []string
	if !h.CgroupV2 {
		all = append(all, "the host uses cgroup v1, which Kubernetes will not support much longer: boot with cgroup v2")
	}
	if !h.CgroupV2 && len(h.Swaps) > 0 {
		all = append(all, "pods may be swapped out: only cgroup v2 can prevent that")
	}
	if h.NoSwapControl && len(h.Swaps) > 0 {
		all = append(all, "pods may be swapped out, as the kernel does not account for swap: boot with the kernel parameter swapaccount=1")
	}
	if len(h.Untuned) > 0 {
		all = append(all, h.tuningAdvice())
	}
	return all
}

func (h Host) tuningAdvice() string {
	return fmt.Sprintf("kernel settings differ from those of other Kubernetes nodes: write %s into a file in /etc/sysctl.d, and run sysctl --system", strings.Join(h.Untuned, ", "))
}

// ApplyProcessLimits sets this process's cgroup, OOM score and open file limit. It returns one error
// per setting that fails, usually for lack of CAP_SYS_RESOURCE; the kubelet works regardless.
func ApplyProcessLimits(k *v1beta1.KubeletConfiguration) []error {
	var errs []error
	if k.KubeletCgroups != "" {
		if err := podcgroup.Join(k.KubeletCgroups); err != nil {
			errs = append(errs, fmt.Errorf("kubeletCgroups: %w", err))
		}
	}
	if err := setOOMScore("/proc/self/oom_score_adj", int(*k.OOMScoreAdj)); err != nil {
		errs = append(errs, fmt.Errorf("oomScoreAdj %d: %w", *k.OOMScoreAdj, err))
	}
	if err := setOpenFiles(uint64(k.MaxOpenFiles)); err != nil {
		errs = append(errs, fmt.Errorf("maxOpenFiles %d: %w", k.MaxOpenFiles, err))
	}
	return errs
}

// setOOMScore writes a process's OOM score adjustment, unless it already has that value.
func setOOMScore(file string, score int) error {
	current, err := os.ReadFile(file)
	if err == nil && strings.TrimSpace(string(current)) == strconv.Itoa(score) {
		return nil
	}
	return os.WriteFile(file, []byte(strconv.Itoa(score)), 0o644)
}

// setOpenFiles sets this process's open file limit to n. If the hard limit cannot be changed but is
// high enough, it sets only the soft limit.
func setOpenFiles(n uint64) error {
	err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: n})
	if err == nil {
		return nil
	}
	var current syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &current) == nil && current.Max >= n {
		return syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: current.Max})
	}
	return fmt.Errorf("the hard limit of this process is %d: %w", current.Max, err)
}
