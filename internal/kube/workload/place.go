package workload

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"
)

// A Place is what one pod of a workload has of the node. It is stored as JSON.
type Place struct {
	Workload Key             `json:"workload"`
	PodUID   types.UID       `json:"podUID"`
	Requests v1.ResourceList `json:"requests,omitempty"`
	Priority int32           `json:"priority,omitempty"`
}

// Pod returns a pod of the workload that takes as much of the node as the place.
func (p Place) Pod() *v1.Pod {
	owner := metav1.OwnerReference{Kind: p.Workload.Kind, Name: p.Workload.Name, Controller: new(true)}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Workload.Namespace, UID: p.PodUID, OwnerReferences: []metav1.OwnerReference{owner}},
		Spec:       v1.PodSpec{Priority: &p.Priority, Containers: []v1.Container{{Resources: v1.ResourceRequirements{Requests: p.Requests}}}},
	}
}

// Places is a list that is never changed in place.
type Places []Place

// With returns the places with those that a workload has among some pods. They replace its earlier places, unless
// it has none.
func (places Places) With(key Key, pods []*v1.Pod) Places {
	var current Places
	for _, pod := range pods {
		if Of(pod) == key && pod.Spec.NodeName != "" && IsActive(pod) {
			requests := resource.PodRequests(pod, resource.PodResourcesOptions{UseStatusResources: true})
			current = append(current, Place{Workload: key, PodUID: pod.UID, Requests: requests, Priority: ptr.Deref(pod.Spec.Priority, 0)})
		}
	}
	if len(current) == 0 {
		return places
	}
	others := slices.DeleteFunc(slices.Clone(places), func(p Place) bool { return p.Workload == key })
	return append(others, current...)
}

// Renamed returns the places with those of one workload given to another.
func (places Places) Renamed(from, to Key) Places {
	renamed := slices.Clone(places)
	for i := range renamed {
		if renamed[i].Workload == from {
			renamed[i].Workload = to
		}
	}
	return renamed
}

// Count returns the number of a workload's places.
func (places Places) Count(key Key) int {
	n := 0
	for _, p := range places {
		if p.Workload == key {
			n++
		}
	}
	return n
}
