package nodeconfig

import (
	"fmt"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
)

// EvictionSettings are the fields of KubeletSettings that define when the node is under memory,
// disk or PID pressure, and how pods are then evicted. Map keys are signals: memory.available,
// allocatableMemory.available, nodefs.available, nodefs.inodesFree, imagefs.available,
// imagefs.inodesFree, containerfs.available, containerfs.inodesFree and pid.available. A threshold
// is a quantity or a percentage of capacity.
type EvictionSettings struct {
	// EvictionHard are the thresholds below which a pod is evicted immediately. Default
	// memory.available 100Mi, nodefs.available 10%, nodefs.inodesFree 5%, imagefs.available 15%,
	// imagefs.inodesFree 5%. Setting it replaces all defaults; 0% and 100% disable a threshold.
	// The default percentages count at most 100Gi of a disk, and the default for memory is at most 10% of the
	// host's memory.
	EvictionHard map[string]string `json:"evictionHard,omitempty"`
	// MergeDefaultEvictionSettings adds the default thresholds of the signals that EvictionHard
	// omits. Default false.
	MergeDefaultEvictionSettings *bool `json:"mergeDefaultEvictionSettings,omitempty"`
	// EvictionSoft are the thresholds below which a pod is evicted after a grace period. Default
	// none.
	EvictionSoft map[string]string `json:"evictionSoft,omitempty"`
	// EvictionSoftGracePeriod is that grace period, such as 2m, for each signal of EvictionSoft.
	EvictionSoftGracePeriod map[string]string `json:"evictionSoftGracePeriod,omitempty"`
	// EvictionMinimumReclaim is how far above its threshold a signal must recover before the
	// pressure ends. Default 0.
	EvictionMinimumReclaim map[string]string `json:"evictionMinimumReclaim,omitempty"`
	// EvictionPressureTransitionPeriod is how long a pressure condition persists after the pressure
	// has ended. 0 means the default, 5m.
	EvictionPressureTransitionPeriod metav1.Duration `json:"evictionPressureTransitionPeriod,omitzero"`
	// EvictionMaxPodGracePeriod caps, in seconds, the termination grace period of a pod evicted at
	// a soft threshold. Default 0: the minimum, as at a hard threshold.
	EvictionMaxPodGracePeriod int32 `json:"evictionMaxPodGracePeriod,omitempty"`
	// KernelMemcgNotification evicts as soon as a memory threshold is crossed, not at the next check. The
	// node then reads its memory up to ten times a second. Default false.
	KernelMemcgNotification bool `json:"kernelMemcgNotification,omitempty"`
}

// policy returns the eviction policy, or all errors in the settings.
func (e *EvictionSettings) policy() (eviction.Policy, error) { return eviction.Parse(e.settings()) }

func (e *EvictionSettings) settings() eviction.Settings {
	return eviction.Settings{
		Hard:              e.EvictionHard,
		MergeDefaults:     e.MergeDefaultEvictionSettings != nil && *e.MergeDefaultEvictionSettings,
		Soft:              e.EvictionSoft,
		SoftGracePeriod:   e.EvictionSoftGracePeriod,
		MinimumReclaim:    e.EvictionMinimumReclaim,
		TransitionPeriod:  e.EvictionPressureTransitionPeriod.Duration,
		MaxPodGracePeriod: int64(e.EvictionMaxPodGracePeriod),
	}
}

// largeDisk is the size beyond which the default disk thresholds stop growing.
const largeDisk = 100 << 30

// smallMemory is the size below which the default memory threshold is a tenth of the host's memory. MemAvailable
// excludes the kernel's own memory, so on such a host it is often below 100Mi without any shortage.
const smallMemory = 1000 << 20

// hostSize holds the sizes, in bytes, that the default thresholds depend on. 0 means unknown.
type hostSize struct{ disk, memory int64 }

// hardThresholds returns the effective hard thresholds on a host of that size.
func (c Config) hardThresholds(size hostSize) map[string]string {
	hard := c.Kubelet.settings().EffectiveHard()
	lowerDefault := func(signal, amount string) {
		if _, configured := c.Kubelet.EvictionHard[signal]; !configured && hard[signal] != "" {
			hard[signal] = amount
		}
	}

	// An external runtime may store its images on a smaller disk.
	if size.disk > largeDisk && c.ContainerRuntimeEndpoint == "" {
		lowerDefault("nodefs.available", "10Gi")
		lowerDefault("imagefs.available", "15Gi")
	}
	if size.memory > 0 && size.memory < smallMemory {
		lowerDefault("memory.available", fmt.Sprintf("%dMi", size.memory/10>>20))
	}
	return hard
}

// hostMemory returns the size of the host's memory, or 0.
func hostMemory() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return int64(info.Totalram) * int64(info.Unit)
}

// smallestDisk returns the size of the smallest filesystem among those of the paths that exist, or 0.
func smallestDisk(paths ...string) (size int64) {
	for _, path := range paths {
		var disk unix.Statfs_t
		if unix.Statfs(path, &disk) != nil {
			continue
		}
		if n := int64(disk.Blocks * uint64(disk.Frsize)); size == 0 || n < size {
			size = n
		}
	}
	return size
}
