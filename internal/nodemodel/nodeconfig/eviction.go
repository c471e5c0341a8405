package nodeconfig

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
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
	// On a node created by 0.5.0 or later, the default percentages count at most 100Gi of a disk.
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

// largeDisk is the size beyond which the default disk thresholds of a new node stop growing.
const largeDisk = 100 << 30

// hardThresholds returns the effective hard thresholds of an instance whose disk has that size.
func (c Config) hardThresholds(in *instance.Instance, diskSize int64) map[string]string {
	hard := c.Kubelet.settings().EffectiveHard()
	// An external runtime may store its images on a smaller disk.
	if in.Defaults < instance.ApplicationDefaults || diskSize <= largeDisk || c.ContainerRuntimeEndpoint != "" {
		return hard
	}
	for signal, limit := range map[string]string{"nodefs.available": "10Gi", "imagefs.available": "15Gi"} {
		if _, configured := c.Kubelet.EvictionHard[signal]; !configured && hard[signal] != "" {
			hard[signal] = limit
		}
	}
	return hard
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

func (e *EvictionSettings) validate() []error {
	_, err := e.policy()
	if err == nil {
		return nil
	}
	var errs []error
	for line := range strings.Lines(err.Error()) {
		errs = append(errs, fmt.Errorf("kubelet.%s", strings.TrimSuffix(line, "\n")))
	}
	return errs
}
