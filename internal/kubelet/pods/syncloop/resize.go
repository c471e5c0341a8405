package syncloop

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// evaluationBackoff is the shortest time between two removals of the scheduler's evaluation of one resize. A
// scheduler that disagrees about the node's free capacity repeats its evaluation immediately.
const evaluationBackoff = 30 * time.Second

// A resize is an in-place resize that was requested and is not allocated yet.
type resize struct {
	wanted  *v1.Pod // the pod as in the API
	pending allocation.Pending
	since   time.Time
	// evaluationRemoved is when the scheduler's evaluation was last removed, or zero.
	evaluationRemoved time.Time
}

// problem explains a resize that is deferred or infeasible.
func (r *resize) problem() health.Problem {
	p := health.Problem{
		Code:     health.ResizeDeferred,
		Severity: health.Error,
		Object:   health.Pod(r.wanted.Namespace, r.wanted.Name),
		Message:  "resize deferred: " + r.pending.Message,
		Hint:     "stop or shrink another pod, and the resize continues",
		Since:    r.since,
	}
	if r.pending.Reason == v1.PodReasonInfeasible {
		p.Code = health.ResizeInfeasible
		p.Message = "resize infeasible: " + r.pending.Message
		p.Hint = "resize the pod back, or recreate it with the new resources"
	}
	return p
}

// allocated returns an API pod with the resources allocated to it on this node, and records a
// requested resize for admitResizes. Static pods are returned unchanged: editing their resources
// creates a new pod.
func (l *Loop) allocated(p *v1.Pod) *v1.Pod {
	if staticpod.IsStatic(p) || l.staysPending(p) {
		return p
	}
	started := l.pods[p.UID]
	if started == nil {
		return p
	}
	if mustTerminate(p) || !allocation.Differs(p, started) {
		current := allocation.Preserve(p, started)
		l.forgetResize(current)
		return current
	}

	r := l.resizes[p.UID]
	if r == nil {
		r = &resize{since: time.Now()}
		l.resizes[p.UID] = r
	}
	r.wanted = p
	current := allocation.Preserve(p, started)
	if r.pending.Generation != p.Generation {
		// Until the resize is admitted or deferred, the status must not report this generation as
		// observed, or clients would consider the resize complete.
		current.Generation = started.Generation
	}
	return current
}

// forgetResize drops the pod's pending resize, if any.
func (l *Loop) forgetResize(p *v1.Pod) {
	if l.resizes[p.UID] != nil {
		delete(l.resizes, p.UID)
		l.cfg.Resizes.SetPending(p, nil)
	}
}

// adoptAllocations restores allocations from the status that a previous kubelet process reported. A pod that
// does not run, as after a reboot, starts with the desired resources only if they need no more capacity. Otherwise
// its admission, or that of a younger pod, could fail for good where a resize would only wait.
func (l *Loop) adoptAllocations(pods []*v1.Pod, running sets.Set[types.UID]) {
	for _, p := range pods {
		if staticpod.IsStatic(p) || l.pods[p.UID] != nil {
			continue
		}
		recorded := allocation.FromStatus(p)
		_, pending := podutil.GetPodCondition(&p.Status, v1.PodResizePending)
		if running.Has(p.UID) || pending != nil || allocation.Grows(p, recorded) {
			l.setPod(allocation.Preserve(p, recorded))
		}
	}
}

// admitResizes allocates the pending resizes that fit and reports why the others are deferred. Like
// upstream, it waits until all sources have been seen, and handles resizes that do not grow first,
// then orders by priority, QoS class and age.
func (l *Loop) admitResizes() {
	if len(l.resizes) == 0 || !l.allSeen() {
		return
	}
	uids := slices.SortedFunc(maps.Keys(l.resizes), func(a, b types.UID) int {
		return cmp.Or(l.rank(a).compare(l.rank(b)), cmp.Compare(a, b))
	})
	for _, uid := range uids {
		if l.pods[uid] == nil {
			delete(l.resizes, uid)
			continue
		}
		// A pod that is not admitted has no allocation to change, and an update would start its worker.
		if _, rejected := l.rejected[uid]; !rejected && !l.waitsToStart(uid) {
			l.admitResize(uid, l.resizes[uid])
		}
	}
}

// A rank contains the properties by which admitResizes orders the resizes.
type rank struct {
	grows      bool
	priority   int32
	guaranteed bool
	since      time.Time
}

func (l *Loop) rank(uid types.UID) rank {
	r := l.resizes[uid]
	out := rank{since: r.since, guaranteed: qos.GetPodQOS(r.wanted) == v1.PodQOSGuaranteed}
	if started := l.pods[uid]; started != nil {
		out.grows = allocation.Grows(r.wanted, started)
	}
	if p := r.wanted.Spec.Priority; p != nil {
		out.priority = *p
	}
	return out
}

func (r rank) compare(s rank) int {
	falseFirst := func(a, b bool) int {
		switch {
		case a == b:
			return 0
		case b:
			return -1
		default:
			return 1
		}
	}
	return cmp.Or(
		falseFirst(r.grows, s.grows),           // resizes that do not grow first
		cmp.Compare(s.priority, r.priority),    // then the higher priority
		falseFirst(s.guaranteed, r.guaranteed), // then Guaranteed pods
		r.since.Compare(s.since),               // then the older request
	)
}

func (l *Loop) admitResize(uid types.UID, r *resize) {
	p := r.wanted
	if err := l.cfg.CheckResize(p, l.pods[uid]); err != nil {
		l.postponeResize(r, v1.PodReasonInfeasible, reason.ResizeInfeasible, err.Error())
		return
	}
	v := l.cfg.AdmitResize(p, l.active(p))
	if v.Reason == "" {
		l.forgetResize(p)
		l.setPod(p)
		l.cfg.Log.Info("pod resize started", "pod", fullName(p), "podUID", uid)
		l.cfg.Recorder.Event(p, v1.EventTypeNormal, reason.ResizeStarted, allocation.EventMessage("started", p, ""))
		l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Update, Pod: p})
		return
	}
	l.postponeResize(r, v1.PodReasonDeferred, reason.ResizeDeferred, v.Message)

	// Another pod may have taken the capacity that the scheduler had freed.
	isWronglyEvaluated := strings.HasPrefix(v.Reason, reason.OutOf) && slices.ContainsFunc(p.Status.Conditions, allocation.IsEvaluation)
	if isWronglyEvaluated && time.Since(r.evaluationRemoved) >= evaluationBackoff {
		r.evaluationRemoved = time.Now()
		l.cfg.Resizes.RemoveEvaluation(uid)
	}
}

// postponeResize reports why a resize is not allocated, in the pod's condition and in an event.
func (l *Loop) postponeResize(r *resize, conditionReason, eventReason, message string) {
	p := r.wanted
	uid := r.wanted.UID
	pending := allocation.Pending{Reason: conditionReason, Message: message, Generation: p.Generation}
	if r.pending == pending {
		return
	}
	if r.pending.Generation != pending.Generation || r.pending.Reason != pending.Reason {
		l.cfg.Log.Warn("pod resize is pending", "pod", fullName(p), "podUID", uid, "reason", pending.Reason, "detail", message)
		l.cfg.Recorder.Event(p, v1.EventTypeWarning, eventReason, allocation.EventMessage(pending.Reason, p, message))
	}
	sameGeneration := r.pending.Generation == pending.Generation
	r.pending = pending
	l.cfg.Resizes.SetPending(p, &pending)
	if sameGeneration {
		l.cfg.Workers.Trigger(uid)
		return
	}
	// The resize is decided now, so the worker gets the new generation, still with the old resources.
	current := allocation.Preserve(p, l.pods[uid])
	l.setPod(current)
	l.cfg.Workers.Update(lifecycle.Request{Kind: lifecycle.Update, Pod: current})
}
