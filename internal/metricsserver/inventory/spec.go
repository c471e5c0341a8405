package inventory

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A spec is what the pods of one workload have in common. It is interned.
type spec struct {
	workload         v1alpha1.Workload  // zero if the pod is its own workload
	requests, limits v1alpha1.Resources // a node's limits are its allocatable resources
	// containers is the pod's containers, each encoded by Container.appendTo.
	containers string
	// running is the names of the running containers, each prefixed with its length as in Labels.
	running string
}

// Workload returns a pod's workload.
func (o *Object) Workload() v1alpha1.Workload {
	return cmp.Or(o.spec.Value().workload, v1alpha1.Workload{Kind: "Pod", Name: o.Name})
}

// Requests returns what the scheduler reserves for a pod.
func (o *Object) Requests() v1alpha1.Resources { return o.spec.Value().requests }

// Limits returns the most that a pod can use in its current phase.
func (o *Object) Limits() v1alpha1.Resources { return o.spec.Value().limits }

// Allocatable returns a node's allocatable resources.
func (o *Object) Allocatable() v1alpha1.Resources { return o.spec.Value().limits }

// Containers yields a pod's init containers and then its containers, in the order of its spec.
func (o *Object) Containers(yield func(Container) bool) {
	for rest := o.spec.Value().containers; rest != ""; {
		var c Container
		c.Name, rest = unpack(rest)
		c.Role = Role(rest[0])
		rest = rest[1:]
		for _, n := range c.numbers() {
			*n = int64(binary.LittleEndian.Uint64([]byte(rest[:8])))
			rest = rest[8:]
		}
		if !yield(c) {
			return
		}
	}
}

// Running yields the containers and sidecars of a pod, except those that its status shows as waiting
// or terminated.
func (o *Object) Running(yield func(name string) bool) {
	rest := o.spec.Value().running
	for rest != "" {
		var name string
		name, rest = unpack(rest)
		if !yield(name) {
			return
		}
	}
}

// Unmeasured returns the name of the first Running container that is not measured, or "". It returns "" for a
// pending pod, because such a pod may have no status yet.
func (o *Object) Unmeasured(measured func(container string) bool) string {
	for name := range o.Running {
		if !o.Pending && !measured(name) {
			return name
		}
	}
	return ""
}

// A Container is a container in a pod's spec.
type Container struct {
	Name             string
	Role             Role
	Requests, Limits v1alpha1.Resources
}

// A Role says when a container runs.
type Role byte

// The roles.
const (
	App     Role = iota
	Init         // runs to completion before the next container starts
	Sidecar      // an init container that keeps running
)

func (c *Container) numbers() [4]*int64 {
	return [...]*int64{&c.Requests.CPU, &c.Requests.Memory, &c.Limits.CPU, &c.Limits.Memory}
}

func (c *Container) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(c.Name)))
	b = append(b, c.Name...)
	b = append(b, byte(c.Role))
	for _, n := range c.numbers() {
		b = binary.LittleEndian.AppendUint64(b, uint64(*n))
	}
	return b
}

func specOf(pod *PartialPod, pending bool) spec {
	var cpu, memory resourceSum
	// With these capacities, a typical pod stays on the stack.
	packed := make([]byte, 0, 256)
	running := make([]byte, 0, 64)
	for i, list := range [...][]PartialContainer{pod.Spec.InitContainers, pod.Spec.Containers} {
		for _, p := range list {
			c := Container{Name: p.Name, Requests: p.Resources.Requests.parse(), Limits: p.Resources.Limits.parse()}
			if i == 0 { // The first list is the init containers.
				c.Role = Init
				if p.RestartPolicy == corev1.ContainerRestartPolicyAlways {
					c.Role = Sidecar
				}
			}
			cpu.add(c.Role, c.Requests.CPU, c.Limits.CPU)
			memory.add(c.Role, c.Requests.Memory, c.Limits.Memory)
			packed = c.appendTo(packed)
			if c.Role != Init && !pod.stopped(c.Name) {
				running = append(binary.AppendUvarint(running, uint64(len(c.Name))), c.Name...)
			}
		}
	}

	s := spec{workload: workloadOf(pod), containers: string(packed), running: string(running)}
	requests := pod.Spec.Resources.Requests.parse()
	limits := pod.Spec.Resources.Limits.parse()
	overhead := pod.Spec.Overhead.parse()
	s.requests.CPU, s.limits.CPU = cpu.total(requests.CPU, limits.CPU, overhead.CPU, pending)
	s.requests.Memory, s.limits.Memory = memory.total(requests.Memory, limits.Memory, overhead.Memory, pending)
	return s
}

// unlimited stands for a missing limit. If it is an argument of Sum or max, it is also the result.
const unlimited = math.MaxInt64

// A resourceSum accumulates one resource over a pod's containers, in the order in which they start.
type resourceSum struct {
	// request and limit are the sums over the containers that continue to run: sidecars and regular
	// containers.
	request, limit int64
	// initRequest and initLimit are the highest sums of one init container and the sidecars that start before
	// it.
	initRequest, initLimit int64
}

func (b *resourceSum) add(role Role, request, limit int64) {
	request = Sum(b.request, request)
	limit = Sum(b.limit, cmp.Or(limit, unlimited))
	if role == Init {
		b.initRequest = max(b.initRequest, request)
		b.initLimit = max(b.initLimit, limit)
	} else {
		b.request = request
		b.limit = limit
	}
}

// total returns the pod's request and limit. Pod-level values replace those of the containers.
func (b *resourceSum) total(podRequest, podLimit, overhead int64, pending bool) (request, limit int64) {
	limit = b.limit
	if pending {
		limit = max(limit, b.initLimit)
	}
	limit = Sum(cmp.Or(podLimit, limit), overhead)
	if limit == unlimited {
		limit = 0
	}

	request = cmp.Or(podRequest, max(b.request, b.initRequest))
	return Sum(request, overhead), limit
}

// Sum adds two amounts that are not negative. It saturates instead of overflowing.
func Sum(a, b int64) int64 { return a + min(b, math.MaxInt64-a) }

// parse treats an invalid quantity, which the API server does not store, as not set.
func (q Quantities) parse() v1alpha1.Resources {
	var parsed [2]resource.Quantity
	for i, text := range [...]string{q.CPU, q.Memory} {
		if quantity, err := resource.ParseQuantity(text); err == nil {
			parsed[i] = quantity
		}
	}
	return resourcesOf(parsed[0], parsed[1])
}

func resourcesOf(cpu, memory resource.Quantity) v1alpha1.Resources {
	scaled := func(q resource.Quantity, scale resource.Scale) int64 {
		if q.AsApproximateFloat64() >= math.Pow10(int(scale))*math.MaxInt64/2 { // ScaledValue may overflow
			return math.MaxInt64
		}
		return max(q.ScaledValue(scale), 0)
	}
	return v1alpha1.Resources{CPU: scaled(cpu, resource.Nano), Memory: scaled(memory, 0)}
}

// workloadOf returns a pod's controller, or zero if the pod is its own workload. It finds a Deployment without
// watching ReplicaSets, because a ReplicaSet is named after its Deployment and the hash in its pods' labels.
func workloadOf(pod *PartialPod) v1alpha1.Workload {
	i := slices.IndexFunc(pod.Metadata.Owners, func(o PartialOwner) bool { return o.Controller })
	if i < 0 || pod.Metadata.Owners[i].Kind == "Node" { // a Node owns the mirror of a static pod
		return v1alpha1.Workload{}
	}
	owner := pod.Metadata.Owners[i]
	if hash := pod.Metadata.Labels["pod-template-hash"]; owner.Kind == "ReplicaSet" && hash != "" {
		if name, ok := strings.CutSuffix(owner.Name, "-"+hash); ok {
			return v1alpha1.Workload{Kind: "Deployment", Name: name}
		}
	}
	return v1alpha1.Workload{Kind: owner.Kind, Name: owner.Name}
}
