package podvolumes

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/kubernetes/pkg/fieldpath"
)

// downward adds the files of a downward API source.
func (r resolver) downward(c *content, items []v1.DownwardAPIVolumeFile) error {
	var errs []error
	for _, item := range items {
		var value string
		var err error
		switch {
		case item.FieldRef != nil:
			value, err = fieldpath.ExtractFieldPathAsString(r.pod, item.FieldRef.FieldPath)
		case item.ResourceFieldRef != nil:
			value, err = resourceField(r.pod, item.ResourceFieldRef, r.host.Allocatable)
		default:
			err = errors.New("neither fieldRef nor resourceFieldRef is set")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: downward API file %q: %w", Describe(r.volume.Name), item.Path, err))
			continue
		}
		c.put(item.Path, []byte(value), item.Mode, item.User)
	}
	return Join(errs...)
}

// resourceField returns a container's request or limit in units of the divisor, rounded up. As
// upstream, an unset CPU, memory or ephemeral storage limit defaults to the node's allocatable, and
// an unset request to 0.
func resourceField(pod *v1.Pod, ref *v1.ResourceFieldSelector, allocatable v1.ResourceList) (string, error) {
	var container *v1.Container
	for c := range containers(pod) {
		if c.Name == ref.ContainerName {
			container = c
		}
	}

	if container == nil {
		return "", fmt.Errorf("the pod has no container %q", ref.ContainerName)
	}
	section, name, _ := strings.Cut(ref.Resource, ".")
	resourceName := v1.ResourceName(name)
	hugePages := strings.HasPrefix(name, v1.ResourceHugePagesPrefix)
	switch resourceName {
	case v1.ResourceCPU, v1.ResourceMemory, v1.ResourceEphemeralStorage:
	default:
		if !hugePages {
			return "", fmt.Errorf("unsupported container resource %q", ref.Resource)
		}
	}

	var value resource.Quantity
	switch section {
	case "limits":
		limit, ok := container.Resources.Limits[resourceName]
		unset := !ok || limit.IsZero()
		if unset && !hugePages {
			limit = allocatable[resourceName]
		}
		value = limit
	case "requests":
		value = container.Resources.Requests[resourceName]
	default:
		return "", fmt.Errorf("unsupported container resource %q", ref.Resource)
	}
	return inUnits(value, ref.Divisor, resourceName == v1.ResourceCPU), nil
}

// inUnits divides value by divisor and rounds up. CPU is converted to millicores first.
func inUnits(value, divisor resource.Quantity, cpu bool) string {
	if divisor.IsZero() {
		divisor = resource.MustParse("1")
	}
	n := value.Value()
	d := divisor.Value()
	if cpu {
		n = value.MilliValue()
		d = divisor.MilliValue()
	}
	if d <= 0 {
		d = 1
	}
	units := n / d
	if n%d > 0 {
		units++
	}
	return strconv.FormatInt(units, 10)
}
