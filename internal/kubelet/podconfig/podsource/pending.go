package podsource

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// pending coalesces changes while the receiver is busy. The receiver gets one delivery that is
// equivalent to a full set: the last version of a pod that changed twice, and nothing for a pod
// that was added and removed.
//
// It has one producer and one consumer.
type pending struct {
	wake notify.Signal // changes are pending

	// mu guards the fields below.
	mu sync.Mutex
	// delivered contains the pods that the receiver has.
	delivered map[types.UID]bool
	// full is set while pods is a pending full set.
	full bool
	// pods contains new and changed pods.
	pods map[types.UID]*corev1.Pod
	// gone contains the delivered pods that have been removed since. None of them is in pods.
	gone map[types.UID]bool
}

func newPending() *pending {
	p := &pending{wake: notify.NewSignal(), delivered: map[types.UID]bool{}}
	p.clear()
	return p
}

func (p *pending) clear() {
	p.full = false
	p.pods = map[types.UID]*corev1.Pod{}
	p.gone = map[types.UID]bool{}
}

// replace records a full set.
func (p *pending) replace(pods []*corev1.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
	p.full = true
	for _, pod := range pods {
		p.pods[pod.UID] = pod
	}
	p.wake.Notify()
}

// set records a new or changed pod.
func (p *pending) set(pod *corev1.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.gone, pod.UID)
	p.pods[pod.UID] = pod
	p.wake.Notify()
}

// remove records a removed pod.
func (p *pending) remove(uid types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pods, uid)
	if !p.full && p.delivered[uid] {
		p.gone[uid] = true
	}
	p.wake.Notify()
}

// take returns the pending delivery. ok is false if the changes cancelled out.
func (p *pending) take(source string) (d desired.Delivery, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.full && len(p.pods)+len(p.gone) == 0 {
		return d, false
	}
	d = desired.Delivery{Source: source, Pods: slices.SortedFunc(maps.Values(p.pods), byName)}
	if p.full {
		p.delivered = make(map[types.UID]bool, len(p.pods))
	} else {
		d.Kind = desired.Delta
		d.Removed = slices.Sorted(maps.Keys(p.gone))
	}
	for uid := range p.pods {
		p.delivered[uid] = true
	}
	for uid := range p.gone {
		delete(p.delivered, uid)
	}
	p.clear()
	return d, true
}

// count returns the number of pods, delivered or not.
func (p *pending) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.full {
		return len(p.pods)
	}
	n := len(p.delivered) - len(p.gone)
	for uid := range p.pods {
		if !p.delivered[uid] {
			n++
		}
	}
	return n
}

func byName(a, b *corev1.Pod) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}
