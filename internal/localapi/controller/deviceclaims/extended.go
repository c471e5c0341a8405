package deviceclaims

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
)

// Needed reports whether pod may need devices: it has claims, or requests an extended resource that
// no device plugin provides.
func Needed(pod *corev1.Pod, node *corev1.Node) bool {
	return len(pod.Spec.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil || len(absentResources(pod, node)) > 0
}

// absentResources returns the extended resources that pod requests and node does not have, sorted.
func absentResources(pod *corev1.Pod, node *corev1.Node) []corev1.ResourceName {
	requests := resource.PodRequests(pod, resource.PodResourcesOptions{})
	return slices.DeleteFunc(slices.Sorted(maps.Keys(requests)), func(name corev1.ResourceName) bool {
		requested := requests[name]
		allocatable := node.Status.Allocatable[name]
		isExtended := strings.Contains(string(name), "/")
		isAbsent := !requested.IsZero() && allocatable.IsZero()
		return !isExtended || !isAbsent
	})
}

// classFor returns the DeviceClass that provides an extended resource, or nil. Of several that
// claim the name, the newest wins, and then the first by name.
func (l classList) classFor(name corev1.ResourceName) *resourcev1.DeviceClass {
	if class, ok := strings.CutPrefix(string(name), resourcev1.ResourceDeviceClassPrefix); ok {
		return find(l, "", class)
	}
	var best *resourcev1.DeviceClass
	for _, class := range l {
		if ptr.Deref(class.Spec.ExtendedResourceName, "") != string(name) {
			continue
		}
		if best == nil || takesPrecedence(class, best) {
			best = class
		}
	}
	return best
}

func takesPrecedence(class, other *resourcev1.DeviceClass) bool {
	if class.CreationTimestamp.Equal(&other.CreationTimestamp) {
		return class.Name < other.Name
	}
	return other.CreationTimestamp.Before(&class.CreationTimestamp)
}

// extendedRequests translates a pod's extended resources into the requests of one claim.
type extendedRequests struct {
	resources []corev1.ResourceName
	requests  []resourcev1.DeviceRequest
	// mappings says which container gets which request.
	mappings []corev1.ContainerExtendedResourceRequest
}

func (inv *Inventory) extendedRequests(pod *corev1.Pod) extendedRequests {
	var e extendedRequests
	for _, name := range absentResources(pod, inv.node) {
		if class := inv.classes.classFor(name); class != nil {
			e.add(pod, name, class.Name)
		}
	}
	return e
}

// add adds the requests for one resource. Each container and sidecar has its own devices. An init
// container borrows the devices of the containers that start after it, and all init containers share one
// further request for what they still lack.
func (e *extendedRequests) add(pod *corev1.Pod, name corev1.ResourceName, class string) {
	index := len(e.resources)
	e.resources = append(e.resources, name)
	assign := func(c *corev1.Container, request string) {
		e.mappings = append(e.mappings, corev1.ContainerExtendedResourceRequest{ContainerName: c.Name, ResourceName: string(name), RequestName: request})
	}
	initRequest := fmt.Sprintf("init-request-%d", index)
	// later contains the requests of the containers and sidecars that start after the current container.
	var later []resourcev1.DeviceRequest
	var initCount int64
	containers := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	for i := range slices.Backward(containers) {
		c := &containers[i]
		quantity := c.Resources.Requests[name]
		count := quantity.Value()
		if count == 0 {
			continue
		}
		isInitContainer := i < len(pod.Spec.InitContainers)
		isSidecar := ptr.Deref(c.RestartPolicy, "") == corev1.ContainerRestartPolicyAlways
		if !isInitContainer || isSidecar {
			request := exactRequest(fmt.Sprintf("container-%d-request-%d", i, index), class, count)
			later = slices.Insert(later, 0, request)
			assign(c, request.Name)
			continue
		}
		for _, request := range later {
			if count > 0 {
				assign(c, request.Name)
				count -= request.Exactly.Count
			}
		}
		if count > 0 {
			assign(c, initRequest)
			initCount = max(initCount, count)
		}
	}

	e.requests = append(e.requests, later...)
	if initCount > 0 {
		e.requests = append(e.requests, exactRequest(initRequest, class, initCount))
	}
}

func exactRequest(name, class string, count int64) resourcev1.DeviceRequest {
	return resourcev1.DeviceRequest{Name: name, Exactly: &resourcev1.ExactDeviceRequest{
		DeviceClassName: class, AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: count,
	}}
}

// extendedClaim returns the claim that an earlier attempt created for the pod's extended resources,
// or nil.
func (inv *Inventory) extendedClaim(pod *corev1.Pod) *resourcev1.ResourceClaim {
	for _, claim := range inv.claims {
		isExtendedClaim := claim.Annotations[resourcev1.ExtendedResourceClaimAnnotation] == "true"
		belongsToPod := objectref.IsControlledBy(claim, pod)
		if isExtendedClaim && belongsToPod && claim.DeletionTimestamp == nil {
			return claim
		}
	}
	return nil
}

// newExtendedClaim returns a claim that is not stored yet. Its name is the same in each attempt, so
// that a rejection, by a quota for example, has the same message.
func newExtendedClaim(pod *corev1.Pod, requests []resourcev1.DeviceRequest) *resourcev1.ResourceClaim {
	return &resourcev1.ResourceClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: pod.Namespace, Name: extendedClaimName(pod, requests),
			Annotations:     map[string]string{resourcev1.ExtendedResourceClaimAnnotation: "true"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID, Controller: new(true)}},
		},
		Spec: resourcev1.ResourceClaimSpec{Devices: resourcev1.DeviceClaim{Requests: requests}},
	}
}

// extendedClaimName returns a name that differs between pods of the same name, and between different
// requests of the same pod.
func extendedClaimName(pod *corev1.Pod, requests []resourcev1.DeviceRequest) string {
	const maxPrefix = 200
	hash := fnv.New32a()
	fmt.Fprint(hash, pod.UID)
	for _, request := range requests {
		fmt.Fprint(hash, " ", request.Name, " ", request.Exactly.DeviceClassName)
	}
	prefix := strings.TrimRight(pod.Name[:min(len(pod.Name), maxPrefix)], ".-")
	return fmt.Sprintf("%s-extended-resources-%08x", prefix, hash.Sum32())
}
