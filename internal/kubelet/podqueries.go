package kubelet

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// The methods in this file combine the sync loop's desired pods with the workers' states, for the
// components of other groups.

// active returns the desired pods that have not terminated.
func (g *podGroup) active() []*v1.Pod {
	terminated := map[types.UID]bool{}
	for _, info := range g.workers.Snapshot() {
		terminated[info.UID] = info.State >= lifecycle.Terminated
	}
	var active []*v1.Pod
	for _, pod := range g.loop.Pods() {
		if !terminated[pod.UID] && !lifecycle.Terminal(pod) {
			active = append(active, pod)
		}
	}
	return active
}

// deviceUsers returns the pods that may be using devices: the active ones, and those that a
// worker is still terminating. known is false until the sync loop has synced.
func (g *podGroup) deviceUsers() (pods sets.Set[types.UID], known bool) {
	select {
	case <-g.loop.Synced():
	default:
		return nil, false
	}
	pods = sets.New[types.UID]()
	for _, info := range g.workers.Snapshot() {
		if info.State < lifecycle.Terminated {
			pods.Insert(info.UID)
		}
	}
	for _, pod := range g.active() {
		pods.Insert(pod.UID)
	}
	return pods, true
}

// desiredImages returns the images of the desired pods, and the retained images. known is false until
// every source has delivered its pods.
func (g *podGroup) desiredImages() (names []string, known bool) {
	if !g.workers.Synced() {
		return nil, false
	}
	if g.retainedImages != nil {
		if names, known = g.retainedImages(); !known {
			return nil, false
		}
	}
	for _, pod := range g.loop.Pods() {
		names = append(names, criconfig.Images(pod)...)
		names = append(names, imagepin.Names(imagepin.Of(pod))...)
	}
	return names, true
}

// removable returns the finished pods whose containers may be removed. A static pod retains its
// containers unless it was evicted. Without them, a pod that completed would run again after a kubelet
// restart.
func (g *podGroup) removable() []*v1.Pod {
	var pods []*v1.Pod
	for _, info := range g.workers.Snapshot() {
		if info.State != lifecycle.Finished || info.Pod == nil {
			continue
		}
		status, _ := g.statuses.Get(info.UID)
		if !staticpod.IsStatic(info.Pod) || status.Reason == reason.Evicted {
			pods = append(pods, info.Pod)
		}
	}
	return pods
}
