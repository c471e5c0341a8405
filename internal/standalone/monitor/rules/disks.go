package rules

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/duration"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// margin is a fraction of the disk. Free space that is within this margin of an eviction threshold is a warning.
const margin = 0.05

// NodeUsage is what is measured on one node.
type NodeUsage struct {
	Summary *statsapi.Summary // required
	// Growth is the growth of the node's filesystem. It may be nil.
	Growth *v1alpha1.Growth
	// Hard and Soft are the node's eviction thresholds, as in its KubeletConfiguration.
	Hard, Soft map[string]string
}

// Reserve returns how much of a capacity must remain available so that no threshold of the signals is
// crossed. It returns 0 if the signals have no threshold.
func Reserve(thresholds map[string]string, capacity int64, signals ...string) int64 {
	var reserve int64
	for _, signal := range signals {
		if number, ok := strings.CutSuffix(thresholds[signal], "%"); ok {
			if percent, err := strconv.ParseFloat(number, 64); err == nil && percent < 100 { // 100% disables it
				reserve = max(reserve, int64(float64(capacity)*percent/100))
			}
		} else if quantity, err := resource.ParseQuantity(thresholds[signal]); err == nil {
			reserve = max(reserve, quantity.Value())
		}
	}
	return reserve
}

// DiskSignals returns the eviction signals that watch the node's filesystem. suffix is "available" or
// "inodesFree". Images and writable layers count as on that filesystem unless the Summary shows otherwise.
func (u NodeUsage) DiskSignals(suffix string) []string {
	node := &u.Summary.Node
	runtime := ptr.Deref(node.Runtime, statsapi.RuntimeStats{})
	isOnNode := func(fs *statsapi.FsStats) bool {
		return fs == nil || node.Fs == nil || ptr.Equal(fs.CapacityBytes, node.Fs.CapacityBytes)
	}
	signals := []string{"nodefs." + suffix}
	if isOnNode(runtime.ImageFs) {
		signals = append(signals, "imagefs."+suffix)
	}
	if isOnNode(runtime.ContainerFs) {
		signals = append(signals, "containerfs."+suffix)
	}
	return signals
}

func (u NodeUsage) diskReserve(suffix string, capacity int64) int64 {
	signals := u.DiskSignals(suffix)
	return max(Reserve(u.Hard, capacity, signals...), Reserve(u.Soft, capacity, signals...))
}

// UntilEviction returns when the node's filesystem will cross its first threshold. ok is false if the
// filesystem has no threshold, has already crossed a threshold, or is not filling.
func (u NodeUsage) UntilEviction() (left time.Duration, ok bool) {
	if u.Summary.Node.Fs == nil || u.Growth == nil || u.Growth.TimeUntilFull == nil {
		return 0, false
	}
	s := spaceOf(u.Summary.Node.Fs)
	reserve := u.diskReserve("available", s.used+s.available)
	if reserve == 0 || s.available <= reserve {
		return 0, false
	}
	if u.Growth.TimeUntilFull.Duration == 0 {
		return 0, false // The disk was full at the last scrape, and the newer Summary has free space.
	}
	usableShare := float64(s.available-reserve) / float64(s.available)
	return time.Duration(float64(u.Growth.TimeUntilFull.Duration) * usableShare), true
}

func (e *evaluation) diskProblems() []health.Problem {
	var problems []health.Problem
	for _, u := range e.Usage {
		if u.Summary.Node.Fs == nil {
			continue
		}
		if p, found := u.diskProblem(); found {
			p.Code = health.NodeDiskFilling
			p.Object = health.Node(u.Summary.Node.NodeName)
			p.Message = "the disk " + p.Message
			p.Hint = `free disk space; "holdfast top pods -A --sort-by storage" and "holdfast top volumes -A" show what pods use`
			problems = append(problems, p)
		}
	}
	return problems
}

// diskProblem warns before a threshold is crossed. From then on the kubelet reports the pressure.
func (u NodeUsage) diskProblem() (_ health.Problem, found bool) {
	s := spaceOf(u.Summary.Node.Fs)
	size := s.used + s.available
	inodes := s.inodesUsed + s.inodesFree
	reserve := u.diskReserve("available", size)
	inodeReserve := u.diskReserve("inodesFree", inodes)
	if size == 0 || s.available < reserve || s.inodesFree < inodeReserve {
		return health.Problem{}, false
	}

	percent := func(part, whole int64) int { return units.Percent(float64(part) / float64(whole)) }
	// The margin is at most the reserve: whoever sets a small reserve on a large disk wants to fill the disk.
	isNear := func(free, reserve, whole int64) bool {
		return reserve > 0 && float64(free-reserve) < min(margin*float64(whole), float64(reserve))
	}
	left, filling := u.UntilEviction()
	p := health.Problem{Severity: health.Warning}
	switch {
	case filling && isSoon(left, float64(s.used)/float64(size)):
		p.Message = fmt.Sprintf("is %d%% full, and at its rate of growth disk pressure begins in %s", percent(s.used, size), duration.ShortHumanDuration(left))
	case isNear(s.available, reserve, size):
		p.Message = fmt.Sprintf("is %d%% full, and disk pressure begins after %s more", percent(s.used, size), units.Size(s.available-reserve))
	case s.hasInodes && isNear(s.inodesFree, inodeReserve, inodes):
		p.Message = fmt.Sprintf("has used %d%% of its inodes, and disk pressure begins after %d more files", percent(s.inodesUsed, inodes), s.inodesFree-inodeReserve)
	case reserve == 0:
		// Without a threshold there is no disk pressure, so the disk is checked like a volume.
		return s.shortage()
	}
	return p, p.Message != ""
}
