// Package history retains the last hour of the usage of nodes, pods, containers and volumes, in one-minute
// buckets. That hour is in memory, and each object's share has a fixed size. A standalone node also
// retains a week of the node, its workloads and its volumes on disk; see [Recorder.Persist]. An hour of
// CPU and memory takes under 2 KB for each container.
//
// A CPU sample counts for the window of its rate. A sample of memory or disk counts for the time
// since the previous one, but for at most a minute. Time without a sample is left out of every mean.
//
// The package starts no goroutines. A Recorder is safe for concurrent use.
package history

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A Recorder is a store.Observer that records the history of the pods in an inventory, of their
// volumes and of nodes.
type Recorder struct {
	inventory   *inventory.Pods
	demand      func()
	persistence *persistence // nil unless the history is persistent

	mu      sync.RWMutex // guards the fields below
	nodes   map[string]*node
	pods    map[key]*pod
	volumes map[key]*volume
	swept   int64 // the time of the last sweepLocked, in Unix seconds
}

type key struct{ namespace, name string }

type node struct {
	usage usage
	fs    filesystem
}

// A volume is the history of a claim. It continues when another pod mounts the claim.
type volume struct {
	fs filesystem
	// shared is set if the volume shares a filesystem with the node or with an earlier volume. That history
	// then forecasts when this volume is full.
	shared *filesystem
}

// New returns an empty Recorder. It calls demand regularly, because it always needs the storage
// usage; see store.Store.Demand.
func New(pods *inventory.Pods, demand func()) *Recorder {
	return &Recorder{inventory: pods, demand: demand, nodes: map[string]*node{}, pods: map[key]*pod{}, volumes: map[key]*volume{}}
}

// Stored records a node's samples. Either may be nil.
func (r *Recorder) Stored(name string, snapshot *store.Snapshot, storage *store.Disk) {
	r.demand()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweepLocked(time.Now().Unix())
	n := r.nodes[name]
	if n == nil {
		n = new(node)
		r.nodes[name] = n
	}
	if snapshot != nil {
		if u, ok := snapshot.NodeUsage(); ok {
			n.usage.add(u)
		}
		for i := range snapshot.Pods {
			r.addPodLocked(name, &snapshot.Pods[i])
		}
		if r.persistence != nil {
			r.addWorkloadsLocked(name, snapshot, time.Now())
		}
	}

	if storage != nil {
		n.fs.add(storage.Received, &storage.Node)
		shared := sharing{disk: storage, node: &n.fs}
		for i := range storage.Pods {
			p := &storage.Pods[i]
			if len(p.Volumes) > 0 && r.inventory.Runs(name, p.Namespace, p.Name) {
				r.addVolumesLocked(p, &shared)
			}
		}
	}
}

// Removed deletes a node's history.
func (r *Recorder) Removed(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.nodes, name)
}

func (r *Recorder) addPodLocked(node string, sampled *store.Pod) {
	o, ok := r.inventory.Get(sampled.Namespace, sampled.Name)
	if !ok || o.Node.Value() != node || len(sampled.Containers) == 0 {
		return
	}
	k := key{o.Namespace, o.Name}
	p := r.pods[k]
	if p == nil || p.uid != o.UID {
		p = newPod(&o)
		r.pods[k] = p
		if r.persistence != nil {
			r.adoptLocked(&o, p)
		}
	}
	p.add(&o, sampled)
}

func (r *Recorder) addVolumesLocked(p *store.PodDisk, shared *sharing) {
	for i := range p.Volumes {
		measured := &p.Volumes[i]
		k := key{p.Namespace, measured.Claim}
		v := r.volumes[k]
		if v == nil {
			if measured.UsedBytes == store.Unknown {
				continue
			}
			v = &volume{}
			r.volumes[key{strings.Clone(k.namespace), strings.Clone(k.name)}] = v // The names share the memory of a kubelet's response.
		}
		v.fs.addVolume(measured, shared.disk.Received)
		v.shared = shared.historyOf(&measured.Filesystem, &v.fs)
	}
}

// sweepLocked deletes, once a minute, the history that no query can return.
func (r *Recorder) sweepLocked(now int64) {
	switch {
	case now < r.swept-step:
		// The clock was set back. New samples would be skipped as repetitions, so the history in memory is deleted.
		clear(r.nodes)
		clear(r.pods)
		clear(r.volumes)
		if r.persistence != nil {
			clear(r.persistence.workloads)
			r.persistence.archived = min(r.persistence.archived, now/frameSeconds*frameSeconds)
		}
	case now < r.swept+step:
		return
	}

	r.swept = now
	maps.DeleteFunc(r.pods, func(k key, p *pod) bool {
		o, ok := r.inventory.Get(k.namespace, k.name)
		return !ok || o.UID != p.uid
	})
	for k, v := range r.volumes {
		if v.fs.used.end < now-buckets*step {
			delete(r.volumes, k)
		}
	}
	if r.persistence != nil {
		maps.DeleteFunc(r.persistence.workloads, func(_ archive.Key, u *usage) bool { return u.cpu.end < now-buckets*step })
	}
}

// Node returns a node's history, or nil if there is none in the window.
func (r *Recorder) Node(name string, q Query) *v1alpha1.History {
	if q.IsLong() {
		return r.longHistory(archive.Key{Kind: kindNode}, q, func() (all quantities) {
			if n := r.nodes[name]; n != nil {
				all = n.quantities()
			}
			return all
		})
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if n := r.nodes[name]; n != nil {
		return q.history(&n.usage, &n.fs)
	}
	return nil
}

// NodeGrowth returns the growth of a node's filesystem, or nil without enough readings in the window.
func (r *Recorder) NodeGrowth(name string, q Query) *v1alpha1.Growth {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if n := r.nodes[name]; n != nil {
		return n.fs.growth(q)
	}
	return nil
}

// Pod returns the history of a pod's container, or of the whole pod if container is empty. It
// returns nil if there is none in the window. Beyond the last hour, history is stored by
// workload, so only a pod that is its own workload has any.
func (r *Recorder) Pod(o *inventory.Object, container string, q Query) *v1alpha1.History {
	if q.IsLong() {
		w := o.Workload()
		if w.Kind != "Pod" || container != "" {
			return nil
		}
		return r.Workload(o.Namespace, w, q)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if p := r.pods[key{o.Namespace, o.Name}]; p != nil && p.uid == o.UID {
		return q.history(p.usage(container), nil)
	}
	if r.persistence != nil {
		return q.history(r.persistence.restored[containerKey(key{o.Namespace, o.Name}, o.UID, container)], nil)
	}
	return nil
}

// Volume returns a claim's history, or nil if there is none in the window.
func (r *Recorder) Volume(namespace, claim string, q Query) *v1alpha1.History {
	if q.IsLong() {
		return r.longHistory(archive.Key{Kind: kindClaim, Namespace: namespace, Name: claim}, q, func() (all quantities) {
			if v := r.volumes[key{namespace, claim}]; v != nil {
				all = v.quantities()
			}
			return all
		})
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if v := r.volumes[key{namespace, claim}]; v != nil {
		return q.history(nil, &v.fs)
	}
	return nil
}

// VolumeGrowth returns the growth of a claim, or nil without enough readings in the window.
func (r *Recorder) VolumeGrowth(namespace, claim string, q Query) *v1alpha1.Growth {
	r.mu.RLock()
	defer r.mu.RUnlock()
	v := r.volumes[key{namespace, claim}]
	if v == nil {
		return nil
	}
	g := v.fs.growth(q)
	if g != nil && v.shared != nil {
		if whole := v.shared.growth(q); whole != nil {
			g.TimeUntilFull = whole.TimeUntilFull
		}
	}
	return g
}
