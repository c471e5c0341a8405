package podsync

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/sets"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubectl/pkg/util/qos"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

const resizeRestartText = "Container %s resize requires restart"

// sizes returns the desired and actual resources of a running container. have is nil if unknown.
type sizes func(c *v1.Container, last *observed.ContainerStatus) (want, have *runtimeapi.LinuxContainerResources)

// A size is the resizable part of a container's resources. Zero means no limit.
type size struct {
	shares int64 // CPU shares, which follow the CPU request
	quota  int64 // the CPU limit, in millicores
	memory int64 // the memory limit, in bytes
}

func sizeOf(r *runtimeapi.LinuxContainerResources) size {
	s := size{shares: r.GetCpuShares(), memory: max(r.GetMemoryLimitInBytes(), 0)}
	if r.GetCpuQuota() > 0 && r.GetCpuPeriod() > 0 {
		s.quota = r.GetCpuQuota() * 1000 / r.GetCpuPeriod()
	}
	return s
}

// differs reports whether a container must be updated to get the desired resources. The swap limit, which
// follows the memory request, is compared only if the desired resources have a swap limit.
func differs(want, have *runtimeapi.LinuxContainerResources) bool {
	if sizeOf(want) != sizeOf(have) {
		return true
	}
	swap, limited := want.GetUnified()[criconfig.SwapMax]
	return limited && swap != have.GetUnified()[criconfig.SwapMax]
}

// tighter reports whether a limit is tighter than another. Zero means no limit.
func tighter(limit, other int64) bool { return limit > 0 && (other == 0 || limit < other) }

// resize plans the resize of a running container and reports whether it needs a restart instead.
func (p *planner) resize(c *v1.Container, last *observed.ContainerStatus) (restart bool) {
	if p.sizes == nil {
		return false
	}
	want, have := p.sizes(c, last)
	limitsChange := limitsNeedRestart(c, want, have) && !p.notResized.Has(last.ID)
	if limitsChange || memoryRequestNeedsRestart(c, last) {
		p.out.restarts = true
		return true
	}
	if have != nil && !differs(want, have) {
		return false
	}
	p.out.resizes = append(p.out.resizes, resize{id: last.ID, name: c.Name, want: want, have: have})
	return false
}

// limitsNeedRestart reports whether a container's cgroup settings change for a resource whose resize
// policy requires a restart. have is nil if the current settings are unknown.
func limitsNeedRestart(c *v1.Container, want, have *runtimeapi.LinuxContainerResources) bool {
	if have == nil {
		return false
	}
	desired := sizeOf(want)
	actual := sizeOf(have)
	if desired.memory != actual.memory && criconfig.RestartsFor(c, v1.ResourceMemory) {
		return true
	}
	cpuChanged := desired.shares != actual.shares || desired.quota != actual.quota
	return cpuChanged && criconfig.RestartsFor(c, v1.ResourceCPU)
}

// memoryRequestNeedsRestart reports whether a container's memory request has changed since its
// creation and its resize policy requires a restart. Requests are not visible in the cgroup.
func memoryRequestNeedsRestart(c *v1.Container, last *observed.ContainerStatus) bool {
	changed := last.MemoryRequest != nil && *last.MemoryRequest != c.Resources.Requests.Memory().Value()
	return changed && criconfig.RestartsFor(c, v1.ResourceMemory)
}

// sortResizes moves the resizes that release resources to the front.
func sortResizes(all []resize) {
	slices.SortStableFunc(all, func(a, b resize) int { return cmp.Compare(a.sortKey(), b.sortKey()) })
}

// sortKey returns 0 for a resize that shrinks any resource, and 1 otherwise.
func (z resize) sortKey() int {
	w := sizeOf(z.want)
	h := sizeOf(z.have)
	shrinks := tighter(w.memory, h.memory) || tighter(w.quota, h.quota) || w.shares < h.shares
	if z.have != nil && shrinks {
		return 0
	}
	return 1
}

// sizes implements planInput.sizes. The resources that this process set take precedence over those
// reported by the runtime.
func (r *run) sizes(c *v1.Container, last *observed.ContainerStatus) (want, have *runtimeapi.LinuxContainerResources) {
	return r.node.Resources(r.pod, c), cmp.Or(r.s.size(r.pod.UID, last.ID), last.Resources.GetLinux())
}

// notResized returns the IDs of the running containers that an earlier kubelet process has started, and that are
// known to have their spec's resources still. If such a container's cgroup differs from its spec, the cause is a
// setting of the node or a plugin of the runtime, to which a resize policy does not apply.
func (r *run) notResized() sets.Set[string] {
	ids := sets.New[string]()
	if allocation.Differs(r.pod, allocation.FromStatus(r.pod)) {
		return ids
	}
	for _, last := range r.running() {
		if r.s.size(r.pod.UID, last.ID) != nil {
			continue
		}
		reportsResources := func(s v1.ContainerStatus) bool {
			return s.Resources != nil && strings.HasSuffix(s.ContainerID, "://"+last.ID)
		}
		status := &r.pod.Status
		isReported := slices.ContainsFunc(status.ContainerStatuses, reportsResources) || slices.ContainsFunc(status.InitContainerStatuses, reportsResources)
		if isReported || staticpod.IsStatic(r.pod) {
			ids.Insert(last.ID)
		}
	}
	return ids
}

// beginResize detects a resize in progress and records it for the next Report.
func (r *run) beginResize() {
	s := r.s
	differ := r.resourcesDiffer()
	s.mu.Lock()
	state := s.stateLocked(r.pod.UID)
	allocationChanged := state.allocated != nil && allocation.Differs(state.allocated, r.pod)
	untracked := state.progress == nil && differ // for example after a kubelet restart
	if allocationChanged || untracked {
		state.progress = &allocation.Progress{Generation: r.pod.Generation}
	}
	state.allocated = r.pod
	maps.DeleteFunc(state.sizes, func(id string, _ *runtimeapi.LinuxContainerResources) bool {
		return !slices.ContainsFunc(r.status.Containers, func(c observed.ContainerStatus) bool { return c.ID == id })
	})
	state.reported = state.progress
	progress := state.progress
	s.mu.Unlock()
	s.cfg.Statuses.SetProgress(r.pod.UID, progress)
}

// resourcesDiffer reports whether a running container's resources are known to differ from the desired
// ones.
func (r *run) resourcesDiffer() bool {
	for c, last := range r.running() {
		want, have := r.sizes(c, last)
		cgroupDiffers := have != nil && differs(want, have)
		if cgroupDiffers || memoryRequestNeedsRestart(c, last) {
			return true
		}
	}
	return false
}

// running yields the pod's running containers, except ephemeral ones.
func (r *run) running() func(yield func(*v1.Container, *observed.ContainerStatus) bool) {
	return func(yield func(*v1.Container, *observed.ContainerStatus) bool) {
		for _, c := range criconfig.Containers(r.pod) {
			last := r.status.Container(c.Name)
			if last == nil || last.State != observed.Running {
				continue
			}
			if !yield(c, last) {
				return
			}
		}
	}
}

// widest returns the pod with limits that cover both the actual and the desired resources of its
// containers, because the pod's cgroup must not shrink before its containers do. widened reports
// whether these limits exceed the desired limits.
func (r *run) widest() (wide *v1.Pod, widened bool) {
	wide = r.pod
	for c, last := range r.running() {
		want, have := r.sizes(c, last)
		w := sizeOf(want)
		h := sizeOf(have)
		shrinks := tighter(w.memory, h.memory) || tighter(w.quota, h.quota)
		if have == nil || !shrinks {
			continue
		}
		if !widened {
			wide = r.pod.DeepCopy()
			widened = true
			wide.Status.QOSClass = qos.GetPodQOS(r.pod) // the QoS class determines the cgroup and must not change
		}
		limits := criconfig.Container(wide, c.Name).Resources.Limits
		if tighter(w.memory, h.memory) {
			loosen(wide, limits, v1.ResourceMemory, resource.NewQuantity(h.memory, resource.BinarySI))
		}
		if tighter(w.quota, h.quota) {
			loosen(wide, limits, v1.ResourceCPU, resource.NewMilliQuantity(h.quota, resource.DecimalSI))
		}
	}
	return wide, widened
}

// loosen raises the container's and the pod's limit for a resource to at least minimum. A limit that is
// not set stays unset. A minimum of zero means no limit, and removes both limits.
func loosen(pod *v1.Pod, limits v1.ResourceList, name v1.ResourceName, minimum *resource.Quantity) {
	lists := []v1.ResourceList{limits}
	if pod.Spec.Resources != nil {
		lists = append(lists, pod.Spec.Resources.Limits)
	}
	for _, list := range lists {
		switch limit, ok := list[name]; {
		case !ok:
		case minimum.IsZero():
			delete(list, name)
		case limit.Cmp(*minimum) < 0:
			list[name] = *minimum
		}
	}
}

// runtimeUpdate returns the update for the runtime. The runtime reads zero as unchanged, so a removed limit must be
// sent as -1.
func (z resize) runtimeUpdate() *runtimeapi.LinuxContainerResources {
	w := sizeOf(z.want)
	h := sizeOf(z.have)
	out := proto.CloneOf(z.want)
	if w.quota == 0 && h.quota > 0 {
		out.CpuQuota = -1
	}
	if w.memory == 0 && h.memory > 0 {
		out.MemoryLimitInBytes = -1
	}
	return out
}

// resize applies the planned resizes. A failure is reported and retried later, and blocks nothing
// else. A resize that restarts containers completes once they have been observed running.
func (r *run) resize(ctx context.Context, acts actions) error {
	err := r.resizeAll(ctx, acts.resizes)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	why := ""
	if err != nil {
		why = err.Error()
		r.retryAt = time.Now().Add(r.s.cfg.ResizeRetry)
	}
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	state := r.s.stateLocked(r.pod.UID)
	switch {
	case err == nil && (state.progress == nil || acts.restarts): // no resize is in progress, or it waits for the restarted containers
	case err == nil:
		state.progress = nil
		r.s.events.normal(r.pod, reason.ResizeCompleted, "%s", allocation.EventMessage("completed", r.pod, ""))
	case state.progress == nil || state.progress.Error != why:
		state.progress = &allocation.Progress{Error: why, Generation: r.pod.Generation}
		r.s.events.warn(r.pod, reason.ResizeError, "%s", allocation.EventMessage("error", r.pod, why))
	}
	return nil
}

// resizeAll resizes the volumes in memory and the containers, and then shrinks the pod's cgroup. It changes nothing if a new limit would
// trigger the OOM killer.
func (r *run) resizeAll(ctx context.Context, all []resize) error {
	lowersPodLimit, err := r.s.cfg.Cgroups.CheckMemoryLimit(r.pod)
	errs := []error{err}
	for _, z := range all {
		errs = append(errs, r.checkUsage(ctx, z))
	}
	if err := utilerrors.NewAggregate(errs); err != nil {
		return fmt.Errorf("cannot decrease memory limits: %w", err)
	}

	if err := r.resizeVolumes(); err != nil {
		return err
	}
	for _, z := range all {
		if err := r.s.cfg.Runtime.UpdateResources(ctx, z.id, z.runtimeUpdate()); err != nil {
			return err
		}
		r.s.rememberSize(r.pod.UID, z.id, z.want)
	}
	if r.shrinkCgroup || lowersPodLimit {
		if _, err := r.s.cfg.Cgroups.Ensure(ctx, r.pod); err != nil {
			return fmt.Errorf("limit cgroup: %w", err)
		}
	}
	return nil
}

// checkUsage returns an error if a container's usage does not fit into its new limits. If its present limit is
// unknown, every limit counts as lower.
func (r *run) checkUsage(ctx context.Context, z resize) error {
	limit := sizeOf(z.want).memory
	if limit == 0 {
		return nil
	}
	excessSwap := r.excessSwap(z)
	if excessSwap == 0 && !tighter(limit, sizeOf(z.have).memory) {
		return nil
	}

	usage, err := r.memoryUsage(ctx, z.id)
	switch {
	case err != nil:
		return err
	case usage+excessSwap < uint64(limit):
		return nil
	case excessSwap == 0:
		return fmt.Errorf("attempting to set container %q memory limit (%d) below current usage (%d)", z.name, limit, usage)
	default:
		return fmt.Errorf("container %q would need more memory (%d) than its limit (%d) with the swap limit of its new memory request", z.name, usage+excessSwap, limit)
	}
}

// memoryUsage returns the bytes that must fit into a container's limit. The runtime's number is the fallback, because it
// includes the clean page cache, which the kernel would drop.
func (r *run) memoryUsage(ctx context.Context, id string) (uint64, error) {
	if usage, ok := r.s.cfg.Cgroups.ContainerUsage(r.pod, id); ok {
		return usage, nil
	}
	return r.s.cfg.Runtime.MemoryUsage(ctx, id)
}

// excessSwap returns the bytes that a container has in swap beyond its new swap limit. Once the container has
// read these bytes, they stay in memory.
func (r *run) excessSwap(z resize) uint64 {
	limit, err := strconv.ParseUint(z.want.GetUnified()[criconfig.SwapMax], 10, 64)
	if err != nil {
		return 0 // the resize sets no swap limit
	}
	usage := r.s.cfg.Cgroups.SwapUsage(r.pod, z.id)
	return usage - min(usage, limit)
}

// endResize records the resize's progress for the next Report and reports whether it has changed.
func (r *run) endResize() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	state := r.s.stateLocked(r.pod.UID)
	changed := state.reported != state.progress
	state.reported = state.progress
	r.s.cfg.Statuses.SetProgress(r.pod.UID, state.progress)
	return changed
}

// size returns the resources that this process last set for a container, or nil.
func (s *Syncer) size(uid types.UID, containerID string) *runtimeapi.LinuxContainerResources {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state := s.mu.pods[uid]; state != nil {
		return state.sizes[containerID]
	}
	return nil
}

func (s *Syncer) rememberSize(uid types.UID, containerID string, r *runtimeapi.LinuxContainerResources) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.stateLocked(uid)
	if state.sizes == nil {
		state.sizes = map[string]*runtimeapi.LinuxContainerResources{}
	}
	state.sizes[containerID] = r
}
