package rollout

import (
	"context"
	"fmt"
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
		} else if pod, _ := d.Pod(); pod != nil && replicasOf(d) > 0 {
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

// ReleasedPorts returns the requests that their owners give up in an edit.
func (c *Cluster) ReleasedPorts(e Edit) []hostport.Request {
	after := c.PortRequests(e.After)
	return slices.DeleteFunc(c.PortRequests(e.Before), func(old hostport.Request) bool {
		return slices.ContainsFunc(after, func(r hostport.Request) bool { return r.Owner == old.Owner && r.Overlaps(old.Port) })
	})
}

// CheckPorts returns the conflicts of the ports that an edit adds. The holders would retain those ports, so the
// application would give up its old ports and get no new ones.
func (c *Cluster) CheckPorts(ctx context.Context, e Edit) ([]hostport.Conflict, error) {
	return c.conflictsOf(ctx, e, c.AddedPorts(e))
}

// CheckNewServices returns the conflicts that [Cluster.CheckPorts] omits for a new application. They hold no edit,
// but its Services wait for those ports.
func (c *Cluster) CheckNewServices(ctx context.Context, e Edit) ([]hostport.Conflict, error) {
	return c.conflictsOf(ctx, e, slices.DeleteFunc(c.PortRequests(e.After), func(r hostport.Request) bool { return !r.IsService() }))
}

// conflictsOf returns the conflicts of some of an edit's requests with holders outside the application.
func (c *Cluster) conflictsOf(ctx context.Context, e Edit, requests []hostport.Request) ([]hostport.Conflict, error) {
	if len(requests) == 0 || c.PortConflicts == nil {
		return nil, nil
	}
	conflicts, err := c.PortConflicts(ctx, requests)
	if err != nil {
		return nil, fmt.Errorf("check the host's ports: %w", err)
	}

	own := slices.Concat(e.Before, e.After)
	return slices.DeleteFunc(conflicts, func(conflict hostport.Conflict) bool {
		mayBeOwnProcess := conflict.Process != "" && slices.ContainsFunc(e.Before, usesHostNetwork)
		return mayBeOwnProcess || slices.ContainsFunc(own, func(d manifest.Document) bool { return ObjectOf(d.Key) == conflict.Holder })
	}), nil
}

// PortProblems returns a problem for each of an edit's conflicts, unless its holder is about to give the port up.
func (e Edit) PortProblems(conflicts []hostport.Conflict, released []hostport.Request) []manifest.Problem {
	var f Findings
	for _, conflict := range conflicts {
		for _, d := range e.After {
			if ObjectOf(d.Key) == conflict.Owner && !conflict.EndsWith(released) {
				f.hold(d, "", conflict.Error(), "choose another port, or free this one")
			}
		}
	}
	return f.Problems
}

func usesHostNetwork(d manifest.Document) bool {
	pod, _ := d.Pod()
	return pod != nil && pod.Spec.HostNetwork
}

// watchedPorts returns the requests of Services that the trial of an edit must see granted: two edits may have
// passed their checks for the same free port. A pod without its port is not scheduled, and needs no such watch.
func (c *Cluster) watchedPorts(e Edit, previous *Trial) []hostport.Request {
	if slices.ContainsFunc(e.After, usesHostNetwork) {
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
