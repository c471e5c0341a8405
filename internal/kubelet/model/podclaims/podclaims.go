// Package podclaims resolves the ResourceClaims that a pod and its containers use.
//
// A pod names claims in its spec, directly or through a template. The scheduler may also satisfy a
// request for an extended resource with a claim, which only the pod's status shows. All functions
// are pure.
package podclaims

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
)

// A Claim refers to a ResourceClaim in the pod's namespace.
type Claim struct {
	Name string
	// Generated is set if the claim was created from a template, so the pod must be its owner.
	Generated bool
}

// OfPod returns a pod's claims, each once. It fails if a claim has not been generated from its template yet.
func OfPod(pod *v1.Pod) ([]Claim, error) {
	var claims []Claim
	add := func(claim Claim) {
		if !slices.ContainsFunc(claims, func(c Claim) bool { return c.Name == claim.Name }) {
			claims = append(claims, claim)
		}
	}
	for i := range pod.Spec.ResourceClaims {
		name, generated, err := resourceclaim.Name(pod, &pod.Spec.ResourceClaims[i])
		if err != nil {
			return nil, err
		}
		if name != nil { // nil means that the control plane found the claim unnecessary
			add(Claim{Name: *name, Generated: generated})
		}
	}
	if extended := pod.Status.ExtendedResourceClaimStatus; extended != nil {
		add(Claim{Name: extended.ResourceClaimName})
	}
	return claims, nil
}

// A Use is a container's use of a claim.
type Use struct {
	Claim   string // the name of the ResourceClaim
	Request string // the request in the claim; empty for all
	// Alias is the claim's name in the pod's spec. It is empty for an extended resource.
	Alias string
}

// OfContainer returns a container's uses of claims. It omits the claims for which OfPod fails.
func OfContainer(pod *v1.Pod, c *v1.Container) []Use {
	var uses []Use
	for _, ref := range c.Resources.Claims {
		i := slices.IndexFunc(pod.Spec.ResourceClaims, func(claim v1.PodResourceClaim) bool { return claim.Name == ref.Name })
		if i < 0 {
			continue
		}
		if name, _, err := resourceclaim.Name(pod, &pod.Spec.ResourceClaims[i]); err == nil && name != nil {
			uses = append(uses, Use{Claim: *name, Request: ref.Request, Alias: ref.Name})
		}
	}
	if extended := pod.Status.ExtendedResourceClaimStatus; extended != nil {
		for _, mapping := range extended.RequestMappings {
			if mapping.ContainerName == c.Name {
				uses = append(uses, Use{Claim: extended.ResourceClaimName, Request: mapping.RequestName})
			}
		}
	}
	return uses
}

// WithoutExtended returns a pod without the extended resources that a claim provides. Those do not
// count against the node's allocatable resources, and no device plugin allocates them. The result
// shares memory with pod.
func WithoutExtended(pod *v1.Pod) *v1.Pod {
	extended := pod.Status.ExtendedResourceClaimStatus
	if extended == nil {
		return pod
	}
	strip := func(containers []v1.Container) []v1.Container {
		containers = slices.Clone(containers)
		for i := range containers {
			r := &containers[i].Resources
			r.Requests = maps.Clone(r.Requests)
			r.Limits = maps.Clone(r.Limits)
			for _, mapping := range extended.RequestMappings {
				if mapping.ContainerName == containers[i].Name {
					delete(r.Requests, v1.ResourceName(mapping.ResourceName))
					delete(r.Limits, v1.ResourceName(mapping.ResourceName))
				}
			}
		}
		return containers
	}

	stripped := *pod
	stripped.Spec.InitContainers = strip(pod.Spec.InitContainers)
	stripped.Spec.Containers = strip(pod.Spec.Containers)
	return &stripped
}
