package rollout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A pod without a readiness probe is ready even if its program keeps crashing under a supervisor, such as s6. So
// a workload that has accepted connections before an edit is not ready for the trial until it accepts one again.
// Each port of a Service or of the host that was served must be served again, because an exporter or an SSH server
// says nothing about the program beside it. The edit may remove that port, or the container behind it.
//
// A container with a readiness probe is exempt. Its author has said what ready means, and a chart often leaves
// the port of a disabled feature in its Service.

// connectTimeout bounds the connections of one observation. On the node's own bridge, only a firewall delays one.
const connectTimeout = time.Second

// A target is a TCP port of a pod to which a Service or a hostPort leads.
type target struct {
	pod *v1.Pod
	// frontend is what clients connect to: SERVICE:PORT, or :PORT for a hostPort.
	frontend string
	// port is as written. number is 0 if the pod has no port of that name.
	port   intstr.IntOrString
	number int32
	// container declares the port if isDeclared is set, and otherwise is the pod's first.
	container  string
	isDeclared bool
}

// targetsOf returns the targets in the ready ones among pods.
func targetsOf(pods []*v1.Pod, services []*v1.Service) []target {
	var targets []target
	for _, pod := range pods {
		if !isReady(pod) {
			continue
		}
		for _, s := range services {
			if s.Namespace != pod.Namespace || len(s.Spec.Selector) == 0 || !labels.ValidatedSetSelector(s.Spec.Selector).Matches(labels.Set(pod.Labels)) {
				continue
			}
			for _, p := range s.Spec.Ports {
				if p.Protocol == v1.ProtocolTCP {
					targets = append(targets, newTarget(pod, fmt.Sprint(s.Name, ":", p.Port), p.TargetPort))
				}
			}
		}
		for _, c := range pod.Spec.Containers {
			for _, p := range c.Ports {
				if p.HostPort != 0 && p.Protocol == v1.ProtocolTCP {
					targets = append(targets, newTarget(pod, fmt.Sprint(":", p.HostPort), intstr.FromInt32(p.ContainerPort)))
				}
			}
		}
	}
	return targets
}

func newTarget(pod *v1.Pod, frontend string, port intstr.IntOrString) target {
	t := target{pod: pod, frontend: frontend, port: port, number: port.IntVal, container: pod.Spec.Containers[0].Name}
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, p := range c.Ports {
			if port == intstr.FromString(p.Name) || port == intstr.FromInt32(p.ContainerPort) {
				t.number, t.container, t.isDeclared = p.ContainerPort, c.Name, true
				return t
			}
		}
	}
	return t
}

// refusal returns the symptom of a target that should accept connections, and does not.
func (t target) refusal() *symptom {
	message := fmt.Sprintf("container %s runs, but no longer accepts connections on TCP port %d", t.container, t.number)
	if t.number == 0 {
		message = fmt.Sprintf("its pods have no port named %q, which their Service needs", t.port.StrVal)
	}

	service, port, _ := strings.Cut(t.frontend, ":")
	remedy := fmt.Sprintf("remove port %s from Service %s", port, service)
	if service == "" {
		remedy = "remove hostPort " + port
	}
	message += fmt.Sprintf(" (if you have closed the port on purpose, %s, or give the container a readinessProbe)", remedy)
	return &symptom{message: message, pod: t.pod.Name, log: health.Log{Container: t.container}}
}

// containerNamed returns a container of the target's pod, or nil.
func (t target) containerNamed(name string) *v1.Container {
	for _, c := range slices.Concat(t.pod.Spec.Containers, t.pod.Spec.InitContainers) {
		if c.Name == name {
			return &c
		}
	}
	return nil
}

// hasReadinessProbe reports whether the container behind the target has a readiness probe. served is
// [Member.Frontends], which knows the container of a port that the edit no longer declares.
func (t target) hasReadinessProbe(served map[string]string) bool {
	container := t.containerNamed(t.container)
	if !t.isDeclared {
		container = cmp.Or(t.containerNamed(served[t.frontend]), container)
	}
	return container.ReadinessProbe != nil
}

// A probe is the result of connecting to the targets of a workload.
type probe struct {
	targets []target

	mu sync.Mutex // guards the field below until all connections have ended
	// accepting has the ports that have accepted a connection.
	accepting sets.Set[int32]
}

// refused returns a target that had to accept a connection, or nil. served is [Member.Frontends].
func (p *probe) refused(served map[string]string) *target {
	unprobed := slices.DeleteFunc(slices.Clone(p.targets), func(t target) bool { return t.hasReadinessProbe(served) })
	// Without a probe, only a connection shows that a program runs, so some port must accept one.
	hasNoSignOfLife := p.accepting.Len() == 0 && len(unprobed) == len(p.targets)

	for i, t := range unprobed {
		isClosed := !p.accepting.Has(t.number) && t.containerNamed(served[t.frontend]) != nil
		if isClosed || hasNoSignOfLife {
			return &unprobed[i]
		}
	}
	return nil
}

// probe connects to the targets of each member. podsOf chooses the pods of a workload.
func (c *Cluster) probe(ctx context.Context, trial *Trial, s *Snapshot, podsOf func(*workload) []*v1.Pod) (map[*Member]*probe, error) {
	members := trial.longRunningMembers()
	if c.Accepts == nil || len(members) == 0 {
		return nil, nil
	}
	if s.services == nil {
		services, err := cachedlist.List[*v1.Service](ctx, c.Cache, v1.SchemeGroupVersion.WithResource("services"), c.Client.CoreV1().Services("").List)
		if err != nil {
			return nil, fmt.Errorf("list Services: %w", err)
		}
		s.services = services
	}

	remaining := slices.DeleteFunc(slices.Clone(s.services), func(s *v1.Service) bool {
		return slices.Contains(trial.RemovedServices, health.Object{Kind: kindService, Namespace: s.Namespace, Name: s.Name})
	})

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var connections sync.WaitGroup
	defer connections.Wait()
	probes := map[*Member]*probe{}
	for _, m := range members {
		p := &probe{targets: targetsOf(podsOf(cmp.Or(s.workloads[m.Object], &workload{})), remaining), accepting: sets.New[int32]()}
		probes[m] = p
		for address := range addressesOf(p.targets) {
			connections.Go(func() {
				if c.Accepts(ctx, address) {
					p.mu.Lock()
					defer p.mu.Unlock()
					p.accepting.Insert(int32(address.Port()))
				}
			})
		}
	}
	return probes, nil
}

func addressesOf(targets []target) sets.Set[netip.AddrPort] {
	addresses := sets.New[netip.AddrPort]()
	for _, t := range targets {
		for _, ip := range t.pod.Status.PodIPs {
			if addr, err := netip.ParseAddr(ip.IP); err == nil && t.number != 0 {
				addresses.Insert(netip.AddrPortFrom(addr, uint16(t.number)))
			}
		}
	}
	return addresses
}

// removedServices returns the Services that an edit, or an earlier edit of the same trial, has removed. previous may be nil.
func removedServices(e Edit, previous *Trial) []health.Object {
	var removed []health.Object
	if previous != nil {
		removed = slices.DeleteFunc(slices.Clone(previous.RemovedServices), func(o health.Object) bool {
			return slices.ContainsFunc(e.After, func(d manifest.Document) bool { return ObjectOf(d.Key) == o })
		})
	}
	for _, d := range e.Removed() {
		if d.Key.Kind == kindService {
			removed = append(removed, ObjectOf(d.Key))
		}
	}
	return removed
}

// noteListeners records which workloads accept connections before an edit, or did so at the last good revision.
func (c *Cluster) noteListeners(ctx context.Context, t *Trial, e Edit, s *Snapshot) error {
	probes, err := c.probe(ctx, t, s, (*workload).pods)
	for m, p := range probes {
		// A new workload may have the name of one that was removed.
		existed := slices.ContainsFunc(e.Before, func(d manifest.Document) bool { return ObjectOf(d.Key) == m.Object })
		m.Listened = m.Listened || p.accepting.Len() > 0 || (existed && slices.Contains(e.Listening, m.Object))
		served := map[string]string{} // the previous trial shares the member's map
		for _, target := range p.targets {
			if p.accepting.Has(target.number) {
				served[target.frontend] = target.container
			}
		}
		maps.Copy(served, m.Frontends)
		m.Frontends = served
	}
	return err
}

// observeListeners finds the workloads whose ready pods no longer accept connections.
func (c *Cluster) observeListeners(ctx context.Context, t *Trial, s *Snapshot) error {
	probes, err := c.probe(ctx, t, s, func(w *workload) []*v1.Pod { return w.current })
	for m, p := range probes {
		m.accepts = p.accepting.Len() > 0
		m.refusal = nil
		if refused := p.refused(m.Frontends); m.Listened && refused != nil {
			m.refusal = refused.refusal()
		}
	}
	return err
}

func (t *Trial) longRunningMembers() []*Member {
	return slices.DeleteFunc(slices.Clone(t.Members), func(m *Member) bool { return m.Object.Kind == kindJob || m.Object.Kind == kindCronJob })
}

// Listening returns the workloads that accept connections once the trial has succeeded. earlier are those from
// before the trial.
func (t *Trial) Listening(earlier []health.Object) []health.Object {
	listening := slices.DeleteFunc(slices.Clone(earlier), func(o health.Object) bool { return t.find(o) != nil })
	for _, m := range t.Members {
		if m.accepts && !m.Foreign {
			listening = append(listening, m.Object)
		}
	}
	return listening
}
