package podadmit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A Preemption describes how to free capacity for a critical pod.
type Preemption struct {
	Victims  []*v1.Pod       // the pods to terminate first
	Resource v1.ResourceName // the first insufficient resource
}

// AdmitOrPreempt is like Admit, but returns a Preemption for a critical pod that only lacks
// capacity. The accompanying Rejection then explains why the pod does not fit yet.
//
// Static pods and pods with a system priority are critical. As upstream, victims are non-critical
// or lower-priority pods, chosen so that few are terminated: Guaranteed pods only if all others do
// not suffice, then Burstable pods, and within a class those whose requests are closest to the
// shortage.
func AdmitOrPreempt(n Node, pod *v1.Pod, others []*v1.Pod) (*Preemption, *Rejection) {
	rejection := Admit(n, pod, others)
	if rejection == nil || n.Node == nil || !isCritical(pod) {
		return nil, rejection
	}
	// Preemption only frees capacity, so the pod must pass every other check.
	for _, reject := range checks(n, nil) {
		if r := reject(n, pod, others); r != nil {
			return nil, r
		}
	}
	lack := shortageFor(n, pod, others)
	chosen, ok := victims(pod, others, lack)
	if !ok {
		return nil, &Rejection{reason.UnexpectedAdmissionError, "Unexpected error while attempting to recover from admission failure: " +
			"preemption: error finding a set of pods to preempt: no set of running pods found to reclaim resources: " + lack.String()}
	}
	return &Preemption{Victims: chosen, Resource: lack[0].name}, rejection
}

func isCritical(pod *v1.Pod) bool {
	return isStatic(pod) || staticpod.IsCritical(pod)
}

// canPreempt reports whether pod may preempt other, by upstream's rule.
func canPreempt(pod, other *v1.Pod) bool {
	if isCritical(pod) && !isCritical(other) {
		return true
	}
	return pod.Spec.Priority != nil && other.Spec.Priority != nil && *pod.Spec.Priority > *other.Spec.Priority
}

// A need is the missing quantity of one resource.
type need struct {
	name     v1.ResourceName
	quantity int64
}

// A shortage lists the missing resources. All quantities are positive.
type shortage []need

// String formats the shortage as upstream does.
func (short shortage) String() string {
	var b strings.Builder
	for _, n := range short {
		fmt.Fprintf(&b, "(res: %v, q: %d), ", n.name, n.quantity)
	}
	return "[" + b.String() + "]"
}

// shortageFor returns what a pod requests beyond the free capacity.
func shortageFor(n Node, pod *v1.Pod, others []*v1.Pod) shortage {
	var short shortage
	want := checkedRequests(n, pod)
	for _, name := range append([]v1.ResourceName{v1.ResourcePods}, namesInCheckOrder(want)...) {
		request := requested(pod, name)
		if request == 0 {
			continue
		}
		lack := request - amount(name, n.Node.Status.Allocatable)
		for _, other := range others {
			lack += requested(other, name)
		}
		if lack > 0 {
			short = append(short, need{name, lack})
		}
	}
	return short
}

func requested(pod *v1.Pod, name v1.ResourceName) int64 {
	if name == v1.ResourcePods {
		return 1
	}
	return amount(name, podRequests(pod))
}

// after returns the shortage that remains after pods have terminated.
func (short shortage) after(pods ...*v1.Pod) shortage {
	var left shortage
	for _, n := range short {
		for _, p := range pods {
			n.quantity -= requested(p, n.name)
		}
		if n.quantity > 0 {
			left = append(left, n)
		}
	}
	return left
}

// distance measures how far a pod is from covering the shortage: the sum of the squared uncovered
// fraction of each resource.
func (short shortage) distance(pod *v1.Pod) float64 {
	var d float64
	for _, n := range short {
		if left := n.quantity - requested(pod, n.name); left > 0 {
			part := float64(left) / float64(n.quantity)
			d += part * part
		}
	}
	return d
}

// victims returns the pods to preempt, or false if all candidates together do not suffice.
func victims(pod *v1.Pod, others []*v1.Pod, short shortage) ([]*v1.Pod, bool) {
	byClass := map[v1.PodQOSClass][]*v1.Pod{}
	for _, other := range others {
		if canPreempt(pod, other) {
			class := qos.GetPodQOS(other)
			byClass[class] = append(byClass[class], other)
		}
	}
	bestEffort := byClass[v1.PodQOSBestEffort]
	burstable := byClass[v1.PodQOSBurstable]
	guaranteed := byClass[v1.PodQOSGuaranteed]

	// Each class covers only the shortage that remains once all pods of the lower classes, and the
	// victims from the higher classes, have terminated.
	remaining := short.after(slices.Concat(bestEffort, burstable)...)
	guaranteedVictims, ok := pickClosest(guaranteed, remaining)
	if !ok {
		return nil, false
	}
	remaining = short.after(slices.Concat(bestEffort, guaranteedVictims)...)
	burstableVictims, ok := pickClosest(burstable, remaining)
	if !ok {
		return nil, false
	}
	remaining = short.after(slices.Concat(burstableVictims, guaranteedVictims)...)
	bestEffortVictims, ok := pickClosest(bestEffort, remaining)
	return slices.Concat(bestEffortVictims, burstableVictims, guaranteedVictims), ok
}

// pickClosest repeatedly picks the pod closest to the remaining shortage until none remains. It returns
// false if all pods together do not suffice.
func pickClosest(pods []*v1.Pod, short shortage) (chosen []*v1.Pod, ok bool) {
	left := slices.Clone(pods)
	for len(short) > 0 {
		if len(left) == 0 {
			return nil, false
		}
		next := slices.MinFunc(left, func(a, b *v1.Pod) int {
			return cmp.Or(cmp.Compare(short.distance(a), short.distance(b)), compareCandidates(a, b))
		})
		short = short.after(next)
		chosen = append(chosen, next)
		left = slices.DeleteFunc(left, func(p *v1.Pod) bool { return p == next })
	}
	return chosen, true
}

// compareCandidates breaks ties between candidates: by memory and then CPU request, as upstream, then lower
// priority first, then newer first.
func compareCandidates(a, b *v1.Pod) int {
	return cmp.Or(
		cmp.Compare(requested(a, v1.ResourceMemory), requested(b, v1.ResourceMemory)),
		cmp.Compare(requested(a, v1.ResourceCPU), requested(b, v1.ResourceCPU)),
		cmp.Compare(priorityOf(a), priorityOf(b)),
		b.CreationTimestamp.Compare(a.CreationTimestamp.Time),
		strings.Compare(string(a.UID), string(b.UID)),
	)
}

func priorityOf(pod *v1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}
