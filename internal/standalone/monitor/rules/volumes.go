package rules

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

const (
	// NearlyFull is the percentage from which a volume, or a container's memory, is a warning.
	NearlyFull = 90
	// A filesystem fails writes before its last block is used. It counts as full if less than both
	// of these remain.
	fullFraction = 0.01
	fullBytes    = 4 << 20

	// A volume that will be full within fullSoon is a warning. For a volume that is less than half full,
	// fullSooner applies: at the rate of a large copy, most disks are full within a day.
	fullSoon   = 24 * time.Hour
	fullSooner = 6 * time.Hour
)

// A space is the usage of a volume. Unknown values are zero.
type space struct {
	used, available, capacity int64
	inodesUsed, inodesFree    int64
	hasInodes                 bool
}

// shortage returns the problem of a volume that is full or nearly so. The message lacks its subject, as in
// "is full", and the caller prepends the volume's name.
func (s space) shortage() (_ health.Problem, found bool) {
	p := health.Problem{Code: health.VolumeFull, Severity: health.Warning}
	bytes, _ := units.Fullness(s.used, s.available, 0)
	inodes, _ := units.Fullness(s.inodesUsed, s.inodesFree, 0)
	size := units.Size(cmp.Or(s.capacity, s.used+s.available))
	switch {
	case bytes > 1-fullFraction && s.available < fullBytes:
		p.Severity = health.Error
		p.Message = fmt.Sprintf("is full: %s of %s", units.Size(s.used), size)
	case s.hasInodes && s.inodesFree == 0:
		p.Severity = health.Error
		p.Message = fmt.Sprintf("is full: no inodes are left, with %d files", s.inodesUsed)
	case units.Percent(bytes) >= NearlyFull:
		p.Message = fmt.Sprintf("is %d%% full: %s of %s", units.Percent(bytes), units.Size(s.used), size)
	case s.hasInodes && units.Percent(inodes) >= NearlyFull:
		p.Message = fmt.Sprintf("has used %d%% of its inodes, with %d files", units.Percent(inodes), s.inodesUsed)
	}
	return p, p.Message != ""
}

// volumeProblems reports claims that are full, will be, or have outgrown their size. A filesystem
// that several claims share is reported once in each namespace. The node's own filesystem is left to diskProblems.
func (e *evaluation) volumeProblems() []health.Problem {
	sizes := map[health.Object]int64{}
	for _, claim := range e.Claims {
		sizes[workloads.Claim(claim.Namespace, claim.Name)] = claim.Status.Capacity.Storage().Value()
	}
	// A filesystem is recognized by its node and its total number of inodes.
	type filesystem struct {
		namespace string // A claim of another namespace must not be able to silence the problem.
		node      string
		inodes    int64
	}
	seen := sets.New[filesystem]()
	var problems []health.Problem
	for i := range e.Volumes {
		v := &e.Volumes[i]
		if v.UsedBytes == nil || v.AvailableBytes == nil {
			continue
		}
		object := workloads.Claim(v.Namespace, v.Name)
		if capacity := ptr.Deref(v.CapacityBytes, 0); e.Unenforced.Has(object) && capacity < *v.UsedBytes && *v.UsedBytes < sizes[object] {
			continue // The claim was enlarged after this measurement.
		}
		p, found := e.claimShortage(object, &v.VolumeUsage, sizes[object])
		if size := sizes[object]; size > 0 && *v.UsedBytes > size && e.mayOutgrow(object, &v.VolumeUsage, size) {
			p = overSize(*v.UsedBytes, size)
			found = true
		} else if found && v.LimitedBy == v1alpha1.SharedFilesystem && len(v.Mounts) > 0 {
			shared := filesystem{v.Namespace, v.Mounts[0].NodeName, ptr.Deref(v.Inodes, 0)}
			found = !seen.Has(shared)
			seen.Insert(shared)
		}
		if found {
			p.Object = object
			problems = append(problems, p)
		}
	}
	return problems
}

// mayOutgrow reports whether a claim that contains more than its size is a directory without a limit.
// A hard limit may be exceeded by a few blocks, and a whole disk's size is rounded down.
func (e *evaluation) mayOutgrow(claim health.Object, v *v1alpha1.VolumeUsage, size int64) bool {
	if e.Unenforced.Has(claim) {
		return true
	}
	capacity := ptr.Deref(v.CapacityBytes, size)
	return float64(*v.UsedBytes) > float64(capacity)*(1+fullFraction) || v.LimitedBy != ""
}

func overSize(used, size int64) health.Problem {
	amount := units.Size(used) + ","
	if units.Size(used) == units.Size(size) {
		amount = "slightly"
	}
	return health.Problem{
		Code: health.VolumeOverSize, Severity: health.Warning,
		Message: fmt.Sprintf("the volume contains %s more than its size of %s, which nothing enforces", amount, units.Size(size)),
		Hint:    "raise spec.resources.requests.storage, or delete data that you do not need",
	}
}

func (e *evaluation) claimShortage(claim health.Object, v *v1alpha1.VolumeUsage, size int64) (_ health.Problem, found bool) {
	s := space{
		used:       *v.UsedBytes,
		available:  *v.AvailableBytes,
		capacity:   ptr.Deref(v.CapacityBytes, 0),
		inodesUsed: ptr.Deref(v.InodesUsed, 0),
		inodesFree: ptr.Deref(v.InodesFree, 0),
		hasInodes:  v.InodesFree != nil && ptr.Deref(v.Inodes, 0) > 0,
	}
	subject := "the volume "
	hint := shellword.Remedyf("delete data that you do not need, or enlarge the claim")
	if size > 0 && (s.capacity/2 > size || s.capacity < size/2) {
		// The claim's size does not determine the capacity, as on a network share.
		hint = "free space on the volume's filesystem"
	}
	switch v.LimitedBy {
	case v1alpha1.NodeFilesystem:
		return health.Problem{}, false
	case v1alpha1.SharedFilesystem:
		subject = "the filesystem that the volume shares "
		hint = "free space on that filesystem"
		s.used = s.capacity - s.available
		s.inodesUsed = ptr.Deref(v.Inodes, 0) - s.inodesFree
	}

	p, found := s.shortage()
	fullness, _ := units.Fullness(s.used, s.available, 0)
	if v.LimitedBy == v1alpha1.SharedFilesystem && units.Percent(fullness) >= NearlyFull {
		p.Message = "has only " + units.Size(s.available) + " left"
	}
	if !found && v.Growth != nil && v.Growth.TimeUntilFull != nil {
		left := v.Growth.TimeUntilFull.Duration
		p = health.Problem{Code: health.VolumeFilling, Severity: health.Warning, Message: "will be full in " + duration.ShortHumanDuration(left)}
		found = isSoon(left, fullness)
	}
	if v.LimitedBy == "" && e.Unenforced.Has(claim) {
		p.Severity = health.Warning // Without a hard limit, writes still succeed.
	}
	p.Message = subject + p.Message
	p.Hint = hint
	return p, found
}

// isSoon reports whether the time left until a volume is full calls for a warning. fullness is from 0 to 1.
func isSoon(left time.Duration, fullness float64) bool {
	if fullness >= 0.5 {
		return left < fullSoon
	}
	return left < fullSooner
}

// podUsage returns the stats of pods by name.
func (e *evaluation) podUsage() map[health.Object]*statsapi.PodStats {
	usage := map[health.Object]*statsapi.PodStats{}
	for _, node := range e.Usage {
		for i := range node.Summary.Pods {
			pod := &node.Summary.Pods[i]
			usage[health.Pod(pod.PodRef.Namespace, pod.PodRef.Name)] = pod
		}
	}
	return usage
}

// usageProblems reports a pod's stalled resize, its full emptyDirs and hostPath volumes, and its containers that are near
// their memory limit. It omits the containers if known already has an OutOfMemory problem. stats may be nil.
func (e *evaluation) usageProblems(pod *v1.Pod, stats *statsapi.PodStats, known []health.Problem) []health.Problem {
	if workloads.HasEnded(pod) {
		return nil
	}
	problems := stalledResize(pod)
	if stats == nil {
		return problems
	}

	problems = slices.Concat(problems, emptyDirProblems(pod, stats), e.hostPathProblems(pod, stats))
	if health.Has(known, health.OutOfMemory) {
		return problems
	}

	for _, c := range stats.Containers {
		m := c.Memory
		if m == nil || m.AvailableBytes == nil || m.WorkingSetBytes == nil || m.RSSBytes == nil {
			continue // it has no limit
		}
		// RSS is compared with the limit, not the working set. The working set of a container that reads
		// files rises to the limit, which does no harm.
		limit := *m.WorkingSetBytes + *m.AvailableBytes
		if percent := units.Percent(float64(*m.RSSBytes) / float64(max(limit, 1))); percent >= NearlyFull {
			problems = append(problems, health.Problem{
				Code: health.MemoryNearLimit, Severity: health.Warning, Hint: moreMemory,
				Message: fmt.Sprintf("container %s uses %d%% of its memory limit of %s", c.Name, percent, units.Size(limit)),
			})
		}
	}
	return problems
}

// emptyDirProblems reports the emptyDirs that have a size of their own. The others fill with the
// node's disk.
func emptyDirProblems(pod *v1.Pod, stats *statsapi.PodStats) []health.Problem {
	var problems []health.Problem
	for _, volume := range pod.Spec.Volumes {
		dir := volume.EmptyDir
		i := slices.IndexFunc(stats.VolumeStats, func(v statsapi.VolumeStats) bool { return v.Name == volume.Name })
		if dir == nil || i < 0 {
			continue
		}
		hasOwnSize := dir.SizeLimit != nil || dir.Medium == v1.StorageMediumMemory
		if !hasOwnSize {
			continue
		}
		s := spaceOf(&stats.VolumeStats[i].FsStats)
		s.available = s.capacity - min(s.used, s.capacity)
		s.hasInodes = s.hasInodes && dir.Medium == v1.StorageMediumMemory
		if p, found := s.shortage(); found && s.capacity > 0 {
			p.Message = "emptyDir " + volume.Name + " " + p.Message
			p.Hint = "raise its sizeLimit, or delete data that you do not need"
			problems = append(problems, p)
		}
	}
	return problems
}

// hostPathProblems reports the hostPath volumes to which a pod can no longer write its data. The node's own
// filesystem is left to diskProblems.
func (e *evaluation) hostPathProblems(pod *v1.Pod, stats *statsapi.PodStats) []health.Problem {
	var problems []health.Problem
	for _, volume := range pod.Spec.Volumes {
		i := slices.IndexFunc(stats.VolumeStats, func(v statsapi.VolumeStats) bool { return v.Name == volume.Name })
		if volume.HostPath == nil || i < 0 || !writesData(pod, volume) {
			continue
		}
		fs := &stats.VolumeStats[i].FsStats
		isNodeFilesystem := func(u NodeUsage) bool {
			return u.Summary.Node.Fs != nil && ptr.Equal(u.Summary.Node.Fs.CapacityBytes, fs.CapacityBytes)
		}
		if fs.AvailableBytes == nil || slices.ContainsFunc(e.Usage, isNodeFilesystem) {
			continue
		}
		s := spaceOf(fs)
		s.used = s.capacity - s.available // Other directories may have filled the disk.
		if p, _ := s.shortage(); p.IsError() && s.capacity > 0 {
			p.Message = "the disk of hostPath " + volume.HostPath.Path + " " + p.Message
			p.Hint = "free space on that disk"
			problems = append(problems, p)
		}
	}
	return problems
}

// writesData reports whether a pod can write data through one of its volumes.
func writesData(pod *v1.Pod, volume v1.Volume) bool {
	return slices.ContainsFunc(poddata.Mounts(pod.Namespace, &pod.Spec), func(m poddata.Mount) bool {
		return m.Volume.Name == volume.Name && m.WritesData()
	})
}

func spaceOf(fs *statsapi.FsStats) space {
	value := func(n *uint64) int64 { return int64(min(ptr.Deref(n, 0), 1<<62)) }
	return space{
		used:       value(fs.UsedBytes),
		available:  value(fs.AvailableBytes),
		capacity:   value(fs.CapacityBytes),
		inodesUsed: value(fs.InodesUsed),
		inodesFree: value(fs.InodesFree),
		hasInodes:  fs.InodesFree != nil && value(fs.Inodes) > 0,
	}
}
