package main

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/config"
	kubetypes "k8s.io/kubernetes/pkg/kubelet/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
)

// A step is one delivery from a source.
type step struct {
	all     []*corev1.Pod // the full set
	changed []*corev1.Pod // the pods of the set that are new objects
}

// An update is the result of a step.
type update struct {
	op   string // upstream's name
	pods int
}

// A merger merges a single source, the API. Both implementations receive steps from an unbuffered
// channel in their own goroutine and send updates to a channel of capacity 50, so when send
// returns, the previous step has been merged. Upstream's goroutine cannot be stopped.
type merger struct {
	send func(s step)
	recv func() update
}

func newUpstream(ctx context.Context) merger {
	c := config.NewPodConfig(&record.FakeRecorder{}, noObserver{})
	send := sender(c.Channel(ctx, kubetypes.ApiserverSource))
	names := map[kubetypes.PodOperation]string{
		kubetypes.ADD: "ADD", kubetypes.UPDATE: "UPDATE", kubetypes.DELETE: "DELETE", kubetypes.REMOVE: "REMOVE", kubetypes.RECONCILE: "RECONCILE",
	}
	return merger{
		send: func(s step) { send(s.all) },
		recv: func() update {
			u := <-c.Updates()
			return update{names[u.Op], len(u.Pods)}
		},
	}
}

// sender returns a function that sends full sets. Upstream does not export the channel's element
// type, so it is matched by structure.
func sender[T ~struct{ Pods []*corev1.Pod }](to chan<- T) func(pods []*corev1.Pod) {
	return func(pods []*corev1.Pod) { to <- T(struct{ Pods []*corev1.Pod }{pods}) }
}

type noObserver struct{}

func (noObserver) ObservedPodOnWatch(klog.Logger, *corev1.Pod, time.Time) {}

// newOurs returns Holdfast's merger, which receives full sets or, from the second step on, deltas.
func newOurs(deltas bool) merger {
	deliveries, updates := make(chan desired.Delivery), make(chan desired.Update, 50)
	pods := desired.New("api")
	go func() {
		for d := range deliveries {
			for _, u := range pods.Merge(d, time.Now()) {
				updates <- u
			}
		}
	}()
	started := false
	return merger{
		send: func(s step) {
			d := desired.Delivery{Source: "api", Pods: s.all}
			if deltas && started {
				d = desired.Delivery{Source: "api", Kind: desired.Delta, Pods: s.changed}
			}
			started = true
			deliveries <- d
		},
		recv: func() update {
			u := <-updates
			return update{u.Op.String(), len(u.Pods)}
		},
	}
}
