package inventory

import (
	"sync"
	"unique"

	corev1 "k8s.io/api/core/v1"
)

// Nodes are the nodes of a cluster.
type Nodes struct {
	changed func(*corev1.Node)
	removed func(name string)

	mu  sync.Mutex // guards set
	set sortedSet
}

// NewNodes returns an empty set. changed and removed are called on the writer's goroutine after
// each change.
func NewNodes(changed func(*corev1.Node), removed func(name string)) *Nodes {
	return &Nodes{changed: changed, removed: removed}
}

// View returns the named node, or all nodes, sorted, if name is empty.
func (n *Nodes) View(name string) []Object {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.set.view(name)
}

// Put adds or updates a node.
func (n *Nodes) Put(node *corev1.Node) {
	allocatable := resourcesOf(*node.Status.Allocatable.Cpu(), *node.Status.Allocatable.Memory())
	o := Object{Meta: Meta{Name: node.Name, Labels: NewLabels(node.Labels)}, Node: unique.Make(node.Name), spec: unique.Make(spec{limits: allocatable})}
	n.mu.Lock()
	n.set.put(o)
	n.mu.Unlock()
	n.changed(node)
}

// Delete removes a node.
func (n *Nodes) Delete(node *corev1.Node) {
	n.mu.Lock()
	n.set.remove(node.Name)
	n.mu.Unlock()
	n.removed(node.Name)
}

// BeginList announces that every node is about to be Put.
func (n *Nodes) BeginList() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.set.markStale()
}

// EndList removes the nodes that were not Put since BeginList.
func (n *Nodes) EndList() {
	n.mu.Lock()
	gone := n.set.sweep()
	n.mu.Unlock()
	for _, node := range gone {
		n.removed(node.Name)
	}
}
