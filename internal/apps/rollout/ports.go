package rollout

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// PortRequests returns the ports of the host that LoadBalancers and pods among docs request.
func (c *Cluster) PortRequests(docs []manifest.Document) []hostport.Request {
	var requests []hostport.Request
	for _, d := range docs {
		if service, ok := d.Object.(*v1.Service); ok && !c.NoLoadBalancer {
			requests = append(requests, hostport.OfLoadBalancer(ObjectOf(d.Key), service)...)
		} else if pod, _ := d.Pod(); pod != nil && ReplicasOf(d) > 0 {
			requests = append(requests, hostport.OfPod(ObjectOf(d.Key), pod.Labels, &pod.Spec)...)
		}
	}
	return requests
}

// AddedPorts returns the requests that an edit adds. It omits the Services of a new application, which have no
// port to lose.
func (c *Cluster) AddedPorts(e Edit) []hostport.Request {
	before := c.PortRequests(e.Before)
	return slices.DeleteFunc(c.PortRequests(e.After), func(r hostport.Request) bool {
		isNew := !slices.ContainsFunc(before, func(old hostport.Request) bool { return old.Overlaps(r.Port) })
		return !isNew || (len(e.Before) == 0 && r.IsService())
	})
}

// UsesHostNetwork reports whether the pods of a document do.
func UsesHostNetwork(d manifest.Document) bool {
	pod, _ := d.Pod()
	return pod != nil && pod.Spec.HostNetwork
}

// watchedPorts returns the requests of Services that the trial of an edit must see granted: two edits may have
// passed their checks for the same free port. A pod without its port is not scheduled, and needs no such watch.
func (c *Cluster) watchedPorts(e Edit, previous *Trial) []hostport.Request {
	if slices.ContainsFunc(e.After, UsesHostNetwork) {
		return nil // a process on the port may be the Service's endpoint
	}
	watched := c.AddedPorts(e)
	if previous != nil {
		watched = append(watched, previous.Ports...)
	}
	return slices.DeleteFunc(c.PortRequests(e.After), func(r hostport.Request) bool {
		return !r.IsService() || !slices.ContainsFunc(watched, func(w hostport.Request) bool { return w.Overlaps(r.Port) })
	})
}

// portFailure returns the first of a trial's ports that another object or a process has, or nil.
func (c *Cluster) portFailure(ctx context.Context, t *Trial) *Failure {
	if len(t.Ports) == 0 || t.NoWait || c.PortConflicts == nil {
		return nil
	}
	// An error says nothing about the edit, and the Service proxy reports it.
	if conflicts, _ := c.PortConflicts(ctx, t.Ports); len(conflicts) > 0 {
		return &Failure{Object: conflicts[0].Owner, Message: conflicts[0].Error()}
	}
	return nil
}
