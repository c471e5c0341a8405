package store

import "sync"

// A Locator is an Observer that knows which node has last reported each pod. It stands in for
// spec.nodeName where only the metadata of pods is watched. It is safe for concurrent use.
type Locator struct {
	mu    sync.RWMutex     // guards the fields below
	pods  map[string][]Pod // by node: those of its last Snapshot
	nodes map[podName]string
}

type podName struct{ namespace, name string }

// NewLocator returns a Locator that knows no pod.
func NewLocator() *Locator {
	return &Locator{pods: map[string][]Pod{}, nodes: map[podName]string{}}
}

// Node returns the node that has last reported a usage of the pod, or "".
func (l *Locator) Node(namespace, name string) string {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.nodes[podName{namespace, name}]
}

// Stored implements Observer.
func (l *Locator) Stored(node string, snapshot *Snapshot, _ *Disk) {
	if snapshot == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(node)
	l.pods[node] = snapshot.Pods
	for i := range snapshot.Pods {
		if pod := &snapshot.Pods[i]; len(pod.Containers) > 0 {
			l.nodes[podName{pod.Namespace, pod.Name}] = node
		}
	}
}

// Removed implements Observer.
func (l *Locator) Removed(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(node)
}

func (l *Locator) removeLocked(node string) {
	pods := l.pods[node]
	for i := range pods {
		if name := (podName{pods[i].Namespace, pods[i].Name}); l.nodes[name] == node {
			delete(l.nodes, name)
		}
	}
	delete(l.pods, node)
}
