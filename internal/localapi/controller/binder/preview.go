package binder

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Objects are what a [Preview] works from.
type Objects struct {
	Node       *corev1.Node
	Pods       []*corev1.Pod
	Namespaces []*corev1.Namespace
	Claims     []*corev1.PersistentVolumeClaim
	Volumes    []*corev1.PersistentVolume
	Classes    []*storagev1.StorageClass
}

// A Preview applies the Binder's filters to pods that do not exist yet, and writes nothing. It rejects a pod only
// if that is certain, so it assumes that devices are allocated, and that claims are provisioned. Host ports have
// their own registry, and are ignored too. A Preview is not safe for concurrent use.
type Preview struct {
	snap       *snapshot
	preemption bool
}

// NewPreview returns a Preview of a node on which the terminating pods have ended. preemption is [Config.Preemption].
func NewPreview(objects Objects, preemption bool) *Preview {
	snap := &snapshot{
		node: objects.Node, volumes: slices.Clone(objects.Volumes), shares: workload.Count(objects.Pods),
		namespaces: map[string]labels.Set{}, claims: map[string]*corev1.PersistentVolumeClaim{},
		waitsForConsumer: map[string]bool{}, hasNoProvisioner: map[string]bool{},
	}
	for _, pod := range objects.Pods {
		if pod.Spec.NodeName == objects.Node.Name && !terminal(pod) && pod.DeletionTimestamp == nil {
			snap.pods = append(snap.pods, pod)
		}
	}
	for _, n := range objects.Namespaces {
		snap.namespaces[n.Name] = n.Labels
	}

	for _, claim := range objects.Claims {
		if claim.DeletionTimestamp != nil || claim.Status.Phase == corev1.ClaimLost {
			continue // it may be created again once its pod is gone
		}
		snap.claims[claimKey(claim.Namespace, claim.Name)] = claim

		// The volume controller would find the same volume for a class that binds immediately.
		class := volume.GetPersistentVolumeClaimClass(claim)
		snap.waitsForConsumer[class] = true
		snap.hasNoProvisioner[class] = !slices.ContainsFunc(objects.Classes, func(c *storagev1.StorageClass) bool {
			return c.Name == class && c.Provisioner != noProvisioner
		})
	}
	return &Preview{snap: snap, preemption: preemption}
}

// Remove takes pods off the node.
func (p *Preview) Remove(pods []*corev1.Pod) {
	p.snap.pods = slices.DeleteFunc(p.snap.pods, func(pod *corev1.Pod) bool { return slices.Contains(pods, pod) })
}

// A Misfit is why a pod does not fit.
type Misfit struct {
	unschedulable.Reasons
	details string
}

func (m *Misfit) String() string {
	if m.details == "" {
		return m.Reasons.String()
	}
	return m.Reasons.String() + " (" + m.details + ")"
}

// Place puts a pod on the node and returns nil, or returns why it does not fit. The pod has the API's defaults, and
// its own UID.
func (p *Preview) Place(pod *corev1.Pod) *Misfit {
	if name := pod.Spec.NodeName; name != "" && name != p.snap.node.Name {
		return &Misfit{Reasons: unschedulable.Reasons{unschedulable.New(unschedulable.NodeName)}}
	}
	pod = p.withoutUncertainNeeds(pod)
	p.snap.provided = slices.DeleteFunc(slices.Collect(maps.Keys(resource.PodRequests(pod, resource.PodResourcesOptions{}))), func(name corev1.ResourceName) bool {
		allocatable := p.snap.node.Status.Allocatable[name]
		return !strings.Contains(string(name), "/") || !allocatable.IsZero()
	})

	if reasons, _ := filter(pod, p.snap); len(reasons) > 0 {
		victims := p.victimsOf(pod, reasons)
		if len(victims) == 0 {
			return &Misfit{reasons, shortages(pod, p.snap, reasons)}
		}
		p.Remove(victims)
	}
	pod.Spec.NodeName = p.snap.node.Name
	p.snap.pods = append(p.snap.pods, pod)
	return nil
}

// withoutUncertainNeeds returns a copy of a pod without its host ports, and without the claims that are yet to be created.
func (p *Preview) withoutUncertainNeeds(pod *corev1.Pod) *corev1.Pod {
	pod = pod.DeepCopy()
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			containers[i].Ports = nil
		}
	}
	pod.Spec.Volumes = slices.DeleteFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim == nil || p.snap.claims[claimKey(pod.Namespace, v.PersistentVolumeClaim.ClaimName)] == nil
	})
	return pod
}

// victimsOf returns the pods that would yield to a pod that does not fit, or none.
func (p *Preview) victimsOf(pod *corev1.Pod, reasons unschedulable.Reasons) []*corev1.Pod {
	if !p.preemption || ptr.Deref(pod.Spec.PreemptionPolicy, corev1.PreemptLowerPriority) == corev1.PreemptNever {
		return nil
	}
	if preemptionHelps(pod, p.snap) {
		return selectVictims(pod, p.snap, nil)
	}
	if cause, found := p.snap.shares.Oversized(reasons.Has(unschedulable.TooManyPods)); found {
		return extraReplicas(pod, p.snap, cause)
	}
	return nil
}
