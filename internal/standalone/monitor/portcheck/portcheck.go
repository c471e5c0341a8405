// Package portcheck finds the ports of Services, and the host ports, on which no pod listens. Without a readiness
// probe, such pods are ready, and nothing else shows that the application is down.
//
// Applications may log or count connections. So a port that has accepted a connection is not probed again
// until its pod restarts, and a healthy node that is idle sends nothing.
package portcheck

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

const (
	// startupTime is how long after it became ready a pod may take to listen.
	startupTime = time.Minute
	// timeout bounds all attempts of one call.
	timeout = 500 * time.Millisecond
)

// A Refusal is a port of a Service whose ready pods all refuse connections, or a host port whose pod does.
type Refusal struct {
	// Service is nil for a host port. HostPort is then set, and Index and AllPorts are not.
	Service  *v1.Service
	HostPort int32
	// Index is the position of the port in the Service's spec.ports.
	Index int
	// Pod is one of the refusing pods, and Port is the port on which it refuses connections.
	Port uint16
	Pod  *v1.Pod
	// AllPorts means that no port of the Service works.
	AllPorts bool
}

// A Checker probes the ports of Services and remembers which ports work. It is safe for concurrent use.
type Checker struct {
	refuses func(context.Context, netip.AddrPort) bool

	mu         sync.Mutex
	notRefused sets.Set[attempt] // the attempts that need not be repeated
}

// An attempt identifies a connection to one port of a pod. It includes readySince, so that the port is probed
// again after a restart.
type attempt struct {
	pod        types.UID
	readySince int64
	address    netip.AddrPort
}

// A target is an attempt with its pod.
type target struct {
	attempt  attempt
	pod      *v1.Pod
	hostPort int32 // 0 for an endpoint of a Service
}

// New returns a Checker that tries ports with a function such as [Refuses].
func New(refuses func(context.Context, netip.AddrPort) bool) *Checker {
	return &Checker{refuses: refuses}
}

// Refusals returns the refused TCP ports of the Services whose ready pods are all on the node, and then those of
// the node's pods with host ports.
func (c *Checker) Refusals(ctx context.Context, objects *workloads.Objects, node string) []Refusal {
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pods := map[types.UID]*v1.Pod{}
	for _, pod := range objects.Pods {
		if pod.Spec.NodeName == node {
			pods[pod.UID] = pod
		}
	}

	var all []Refusal
	notRefused := sets.New[attempt]()
	endpoints := objects.SlicesByService()
	for _, s := range objects.Services {
		// The port of a headless Service is often only a placeholder.
		if s.Spec.ClusterIP == v1.ClusterIPNone || len(s.Spec.Selector) == 0 {
			continue
		}
		var refusals []Refusal
		for i, port := range s.Spec.Ports {
			targets := targetsOf(port, endpoints[workloads.Ref("Service", s)], pods)
			if working, ok := c.findWorking(ctx, targets); ok {
				notRefused.Insert(working)
			} else if len(targets) > 0 {
				refusals = append(refusals, Refusal{Service: s, Index: i, Port: targets[0].attempt.address.Port(), Pod: targets[0].pod})
			}
		}
		for _, r := range refusals {
			r.AllPorts = len(refusals) == len(s.Spec.Ports)
			all = append(all, r)
		}
	}
	for _, pod := range objects.Pods {
		if pod.Spec.NodeName != node {
			continue
		}
		// As for a generated Service, one working port suffices: the others may belong to features that are turned off.
		targets := hostPortTargets(pod)
		if working, ok := c.findWorking(ctx, targets); ok {
			notRefused.Insert(working)
		} else if len(targets) > 0 {
			all = append(all, Refusal{HostPort: targets[0].hostPort, Port: targets[0].attempt.address.Port(), Pod: pod})
		}
	}
	c.notRefused = notRefused
	return all
}

// findWorking returns one of the targets that does not refuse connections. If ctx is done first, it returns
// the zero attempt and true, so that the port is not reported.
func (c *Checker) findWorking(ctx context.Context, targets []target) (attempt, bool) {
	for _, t := range targets {
		if c.notRefused.Has(t.attempt) {
			return t.attempt, true
		}
	}
	for _, t := range targets {
		if ctx.Err() != nil {
			return attempt{}, true // There is no time left, so the next call probes the target.
		}
		if !c.refuses(ctx, t.attempt.address) {
			return t.attempt, true
		}
	}
	return attempt{}, false
}

// targetsOf returns the ready endpoints of a port. It returns none unless all of them can be probed.
func targetsOf(port v1.ServicePort, endpoints []*discoveryv1.EndpointSlice, pods map[types.UID]*v1.Pod) []target {
	if port.Protocol != v1.ProtocolTCP {
		return nil
	}
	var targets []target
	for _, slice := range endpoints {
		i := slices.IndexFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool { return ptr.Deref(p.Name, "") == port.Name })
		if i < 0 || slice.Ports[i].Port == nil {
			continue
		}
		for _, e := range slice.Endpoints {
			if !ptr.Deref(e.Conditions.Ready, true) {
				continue
			}
			t, ok := targetOf(e, uint16(*slice.Ports[i].Port), pods)
			if !ok {
				return nil
			}
			targets = append(targets, t)
		}
	}
	return targets
}

// hostPortTargets returns the ports to which a pod's host ports lead. It returns none unless all of them can be probed.
func hostPortTargets(pod *v1.Pod) []target {
	if pod.Spec.HostNetwork || pod.DeletionTimestamp != nil {
		return nil
	}
	var targets []target
	for _, c := range pod.Spec.Containers {
		for _, port := range c.Ports {
			if port.HostPort == 0 {
				continue
			}
			t, ok := podTarget(pod, pod.Status.PodIP, uint16(port.ContainerPort))
			if !ok || port.Protocol != v1.ProtocolTCP {
				return nil
			}
			t.hostPort = port.HostPort
			targets = append(targets, t)
		}
	}
	return targets
}

// targetOf returns false unless an endpoint is a pod of the node that can be probed. The
// address must be the pod's own, since anyone who may write an EndpointSlice chooses it.
func targetOf(e discoveryv1.Endpoint, port uint16, pods map[types.UID]*v1.Pod) (target, bool) {
	if e.TargetRef == nil || len(e.Addresses) == 0 {
		return target{}, false
	}
	pod := pods[e.TargetRef.UID]
	if pod == nil || !slices.Contains(pod.Status.PodIPs, v1.PodIP{IP: e.Addresses[0]}) {
		return target{}, false
	}
	return podTarget(pod, e.Addresses[0], port)
}

// podTarget returns false unless a pod has had the time to listen.
func podTarget(pod *v1.Pod, ip string, port uint16) (target, bool) {
	address, err := netip.ParseAddr(ip)
	since := readySince(pod)
	if err != nil || since.IsZero() || time.Since(since) < startupTime {
		return target{}, false
	}
	a := attempt{pod: pod.UID, readySince: since.Unix(), address: netip.AddrPortFrom(address, port)}
	return target{attempt: a, pod: pod}, true
}

// readySince returns when a pod last became ready or started a container, or zero if it is not ready.
func readySince(pod *v1.Pod) time.Time {
	ready := workloads.Condition(pod, v1.PodReady)
	if ready.Status != v1.ConditionTrue {
		return time.Time{}
	}
	since := ready.LastTransitionTime.Time
	for _, s := range pod.Status.ContainerStatuses {
		if running := s.State.Running; running != nil && running.StartedAt.After(since) {
			since = running.StartedAt.Time
		}
	}
	return since
}
