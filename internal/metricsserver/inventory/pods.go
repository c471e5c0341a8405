package inventory

import (
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"unique"

	corev1 "k8s.io/api/core/v1"
)

// Pods holds the pods of a cluster. The zero value is empty.
type Pods struct {
	mu         sync.Mutex // guards the fields below
	namespaces map[string]*sortedSet
	// claimPods counts the pods with a claim on each node that has any.
	claimPods map[string]int
}

// View returns pods grouped by namespace and sorted by name. An empty namespace or name matches
// any.
func (p *Pods) View(namespace, name string) [][]Object {
	p.mu.Lock()
	defer p.mu.Unlock()
	names := []string{namespace}
	if namespace == "" {
		names = slices.Sorted(maps.Keys(p.namespaces))
	}
	var view [][]Object
	for _, namespace := range names {
		if set := p.namespaces[namespace]; set != nil {
			if pods := set.view(name); len(pods) > 0 {
				view = append(view, pods)
			}
		}
	}
	return view
}

// Get returns a pod, and whether it is known.
func (p *Pods) Get(namespace, name string) (Object, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if set := p.namespaces[namespace]; set != nil {
		if i, ok := set.find(name); ok {
			return set.objects[i], true
		}
	}
	return Object{}, false
}

// Runs reports whether a pod is known, and bound to node.
func (p *Pods) Runs(node, namespace, name string) bool {
	pod, ok := p.Get(namespace, name)
	return ok && pod.Node.Value() == node
}

// RunsContainer reports whether a pod is known, and has a container that is [Object.Running].
func (p *Pods) RunsContainer(namespace, name, container string) bool {
	pod, ok := p.Get(namespace, name)
	return ok && slices.Contains(slices.Collect(pod.Running), container)
}

// AnyRunning reports whether a node has a pod with a running container. It may scan all pods.
func (p *Pods) AnyRunning(node string) bool {
	handle := unique.Make(node)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, set := range p.namespaces {
		for i := range set.objects {
			o := &set.objects[i]
			if o.Node != handle || o.Pending {
				continue
			}
			if o.spec.Value().running != "" {
				return true
			}
		}
	}
	return false
}

// WithClaims returns the number of pods on a node that have a claim.
func (p *Pods) WithClaims(node string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.claimPods[node]
}

// countLocked records that a pod was added (1) or removed (-1).
func (p *Pods) countLocked(pod *Object, change int) {
	if !pod.HasClaim {
		return
	}
	node := pod.Node.Value()
	p.claimPods[node] += change
	if p.claimPods[node] == 0 {
		delete(p.claimPods, node)
	}
}

// Put adds or updates a pod.
func (p *Pods) Put(pod *PartialPod) {
	uid := fnv.New32a()
	uid.Write([]byte(pod.Metadata.UID))
	o := Object{
		Meta: Meta{pod.Metadata.Namespace, pod.Metadata.Name, NewLabels(pod.Metadata.Labels)},
		Node: unique.Make(pod.Spec.NodeName), UID: uid.Sum32(), Pending: pod.Status.Phase == corev1.PodPending,
		HasClaim: slices.ContainsFunc(pod.Spec.Volumes, PartialVolume.hasClaim),
	}
	o.spec = unique.Make(specOf(pod, o.Pending))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.namespaces == nil {
		p.namespaces = map[string]*sortedSet{}
		p.claimPods = map[string]int{}
	}
	if set := p.namespaces[o.Namespace]; set != nil {
		o.Namespace = set.objects[0].Namespace // share the string
	} else {
		p.namespaces[o.Namespace] = &sortedSet{}
	}
	replaced := p.namespaces[o.Namespace].put(o)
	p.countLocked(&o, 1)
	p.countLocked(&replaced, -1)
}

// Delete removes a pod.
func (p *Pods) Delete(pod *PartialPod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if set := p.namespaces[pod.Metadata.Namespace]; set != nil {
		removed := set.remove(pod.Metadata.Name)
		p.countLocked(&removed, -1)
		if len(set.objects) == 0 {
			delete(p.namespaces, pod.Metadata.Namespace)
		}
	}
}

// BeginList announces that every pod is about to be Put.
func (p *Pods) BeginList() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, set := range p.namespaces {
		set.markStale()
	}
}

// EndList removes the pods that were not Put since BeginList.
func (p *Pods) EndList() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for namespace, set := range p.namespaces {
		for _, removed := range set.sweep() {
			p.countLocked(&removed, -1)
		}
		if len(set.objects) == 0 {
			delete(p.namespaces, namespace)
		}
	}
}
