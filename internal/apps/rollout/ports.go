package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A portUse is a port of the host that a LoadBalancer, a pod or a process has or asks for.
type portUse struct {
	protocol v1.Protocol
	number   int32
	// address is as written, or "" for all addresses.
	address string

	// object is zero for a process.
	object  health.Object
	process string
	// labels are those of a pod, or the selector of a Service.
	labels labels.Set
}

func (u portUse) isOfService() bool { return u.object.Kind == kindService }

func (u portUse) hasSamePort(other portUse) bool {
	return u.protocol == other.protocol && u.number == other.number
}

// selects reports whether u is a Service that leads to the pod of other.
func (u portUse) selects(other portUse) bool {
	isPod := other.process == "" && !other.isOfService()
	return u.isOfService() && isPod && u.object.Namespace == other.object.Namespace && len(u.labels) > 0 && u.labels.AsSelector().Matches(other.labels)
}

// conflictsWith reports whether u cannot have its port without taking clients from holder.
func (u portUse) conflictsWith(holder portUse) bool {
	switch {
	case !u.hasSamePort(holder), u.selects(holder), holder.selects(u):
		return false
	case u.address == holder.address, holder.address == "":
		return true
	default:
		// A LoadBalancer leaves out an address that is taken. A process on one address is usually a local
		// stub, such as that of systemd-resolved.
		return u.address == "" && !u.isOfService() && holder.process == ""
	}
}

// NeedsPorts reports whether [Cluster.CheckPorts] can find a problem in an edit.
func (c *Cluster) NeedsPorts(e Edit) bool { return len(c.newPorts(e)) > 0 }

// CheckPorts returns a problem for each port of the host that an edit adds, and that is in use. Either the edited
// application would lose its old port and get no new one, or it would take the clients of the port's holder: the
// Service proxy prefers a pod's hostPort and an older Service, regardless of which had the port first.
func (c *Cluster) CheckPorts(ctx context.Context, e Edit) ([]manifest.Problem, error) {
	wanted := c.newPorts(e)
	if len(wanted) == 0 {
		return nil, nil
	}
	ofObjects, err := c.portsOfObjects(ctx)
	if err != nil {
		return nil, err
	}
	ofProcesses, err := portsOfProcesses(wanted)
	if err != nil {
		return nil, err
	}
	// A stopped application has no workloads in the API, and needs its ports when it starts again.
	return c.checkPorts(e, slices.Concat(ofObjects, ofProcesses, c.portsOf(e.Stopped...))), nil
}

func (c *Cluster) checkPorts(e Edit, used []portUse) []manifest.Problem {
	var own, foreign []portUse
	for _, use := range used {
		isHolder := func(d manifest.Document) bool { return ObjectOf(d.Key) == use.object }
		isGivenUp := func(d manifest.Document) bool {
			return isHolder(d) && !slices.ContainsFunc(c.portsOf(d), use.hasSamePort)
		}
		switch {
		case slices.ContainsFunc(e.Before, isHolder), slices.ContainsFunc(e.After, isHolder):
			own = append(own, use)
		case slices.ContainsFunc(e.Expected, isGivenUp):
		case use.process != "" && slices.ContainsFunc(e.Before, usesHostNetwork):
			// The process may be the application's own.
		default:
			foreign = append(foreign, use)
		}
	}

	var f Findings
	for _, use := range c.newPorts(e) {
		i := slices.IndexFunc(foreign, use.conflictsWith)
		if i < 0 || slices.ContainsFunc(own, use.hasSamePort) {
			continue
		}
		d := e.After[slices.IndexFunc(e.After, func(d manifest.Document) bool { return ObjectOf(d.Key) == use.object })]
		holder := cmp.Or(foreign[i].process, foreign[i].object.String())
		f.hold(d, "", fmt.Sprintf("%s port %d of the host is already used by %s", use.protocol, use.number, holder),
			"choose another port, or free this one, which stopping an application does not; to swap two ports, first move one of them to a third")
	}
	return f.Problems
}

func usesHostNetwork(d manifest.Document) bool {
	pod, _ := d.Pod()
	return pod != nil && pod.Spec.HostNetwork
}

// newPorts returns the ports that an edit adds. It omits the Services of a new application, which have no
// port to lose, and yield to every holder.
func (c *Cluster) newPorts(e Edit) []portUse {
	before := c.portsOf(e.Before...)
	return slices.DeleteFunc(c.portsOf(e.After...), func(use portUse) bool {
		return slices.ContainsFunc(before, use.hasSamePort) || (len(e.Before) == 0 && use.isOfService())
	})
}
