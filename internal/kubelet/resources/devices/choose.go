package devices

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/sets"
)

// A need is one container's request for one resource, with the state of that resource.
type need struct {
	resource   string
	count      int
	has        sets.Set[string] // already allocated to the container; nil if none
	reusable   sets.Set[string] // allocated to the pod's earlier init containers
	registered bool             // a plugin serves or once served the resource
	healthy    sets.Set[string]
	used       sets.Set[string] // allocated to any pod
}

// satisfied reports whether the container already has the requested devices. It returns upstream's
// error if no plugin call could satisfy the request.
func (n need) satisfied() (bool, error) {
	switch {
	case n.has != nil && n.has.Len() != n.count:
		return false, fmt.Errorf("changed request for resource %q from %d to %d", n.resource, n.has.Len(), n.count)
	case !n.registered:
		return false, fmt.Errorf("cannot allocate unregistered device %s", n.resource)
	case n.healthy.Len() == 0:
		return false, fmt.Errorf("no healthy devices present; cannot allocate unhealthy devices %s", n.resource)
	case !n.healthy.IsSuperset(n.has):
		return false, fmt.Errorf("previously allocated devices are no longer healthy; cannot allocate unhealthy devices %s", n.resource)
	}
	return n.has != nil, nil
}

// choose selects a container's devices: reusable ones first, then those that the plugin prefers,
// then the first free ones. prefer queries the plugin with the available devices, those that must
// be included, and the total count.
func choose(n need, prefer func(available, include []string, count int) ([]string, error)) ([]string, error) {
	chosen := sets.New[string]()
	chooseFrom := func(from sets.Set[string]) {
		for _, id := range sets.List(from) {
			if chosen.Len() == n.count {
				return
			}
			chosen.Insert(id)
		}
	}

	chooseFrom(n.reusable)
	left := n.count - chosen.Len()
	if left == 0 {
		return sets.List(chosen), nil
	}

	free := n.healthy.Difference(n.used)
	if free.Len() < left {
		return nil, fmt.Errorf("requested number of devices unavailable for %s. Requested: %d, Available: %d", n.resource, left, free.Len())
	}
	preferred, err := prefer(sets.List(free.Union(chosen)), sets.List(chosen), n.count)
	if err != nil {
		return nil, fmt.Errorf("device plugin GetPreferredAllocation rpc failed with err: %w", err)
	}
	chooseFrom(sets.New(preferred...).Intersection(free))
	chooseFrom(free)
	return sets.List(chosen), nil
}
