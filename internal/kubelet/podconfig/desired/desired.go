// Package desired tracks the pods that this node should run. It merges the deliveries of all sources and
// turns each into ordered updates: ADD, UPDATE, DELETE, REMOVE and RECONCILE. It corresponds to upstream's
// PodConfig, including the older snapshot modes. A delta and the equivalent full set yield the same
// updates.
//
// [Pods.Merge] is the entry point. merge.go works out which pods were added, retained or removed,
// and compare.go classifies the changes to a retained pod.
//
// The package has no clock, I/O or goroutines. A [Pods] is not safe for concurrent use. Pods passed
// in or out are immutable: every change is a new object.
//
// The cost of a delta is proportional to its size. A full set costs one pointer or version check
// per pod, plus a comparison of the pods that fail it.
//
// Name conflicts are resolved by rule. Within one source, the first pod in the set is active.
// Between static sources, the active pod is retained, and the other replaces it once it is removed.
// An API pod is active alongside a static pod of the same name; only the static pod's mirror is
// then missing, because names are unique in the API.
package desired

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// Pods contains the pods of all sources.
type Pods struct {
	mode    Mode
	sources map[string]*source
	ordered []*source // the sources, sorted by name

	owners   map[types.NamespacedName]*source // for each name, the source of the active static pod
	freed    []types.NamespacedName           // names that lost their owner in this delivery
	reserved map[types.NamespacedName]*source // names of running pods whose static source has not reported yet
	clashes  map[types.NamespacedName]bool    // names that are active both in the API and in a static source

	// touched lists the entries that this delivery has added or changed, or may have activated. It is a
	// field so that its storage is reused.
	touched []*entry
}

// New returns an empty Pods for the given sources, in [Incremental] mode.
func New(sources ...string) *Pods {
	p := &Pods{
		sources:  map[string]*source{},
		owners:   map[types.NamespacedName]*source{},
		clashes:  map[types.NamespacedName]bool{},
		reserved: map[types.NamespacedName]*source{},
	}
	for _, name := range sources {
		p.sources[name] = newSource(name)
	}
	p.ordered = sourcesOf(p.sources)
	return p
}

// NewInMode is like New, but with the given notification mode. An unknown mode is an error.
func NewInMode(mode Mode, sources ...string) (*Pods, error) {
	if !mode.valid() {
		return nil, fmt.Errorf("unknown notification mode %d", mode)
	}
	p := New(sources...)
	p.mode = mode
	return p, nil
}

// SeenAllSources reports whether every source has delivered a full set and is in seen. seen lists
// the sources whose updates the caller has applied.
func (p *Pods) SeenAllSources(seen sets.Set[string]) bool {
	for _, s := range p.ordered {
		if !s.seen || !seen.Has(s.name) {
			return false
		}
	}
	return true
}

// All returns the desired pods, ordered by namespace and name.
func (p *Pods) All() []*corev1.Pod {
	var all []*corev1.Pod
	for _, s := range p.ordered {
		for _, e := range s.entries {
			if e.stored != nil {
				all = append(all, e.stored)
			}
		}
	}
	slices.SortFunc(all, byName)
	return all
}

// Snapshot returns the desired pods as one SET update with the source "*".
func (p *Pods) Snapshot() Update {
	return Update{OpSet, staticpod.SourceAll, p.All()}
}

// Merge applies a delivery and returns the resulting updates. A source that was not passed to New
// is added. now becomes the config.seen annotation of new pods.
//
// Updates for other sources follow if the delivery frees a name that their pods were waiting for.
func (p *Pods) Merge(d Delivery, now time.Time) []Update {
	s := p.source(d.Source)
	c := &changes{source: s, added: OpAdd}
	s.round++
	switch d.Kind {
	case Full:
		p.applyFull(s, d, c)
		c.first = !s.seen
		s.seen = true
	case Delta:
		p.applyDelta(s, d, c)
	case Restored:
		if s.seen {
			return nil // the source's own data is newer
		}
		c.added = OpRestore
		p.applyRestored(s, d)
	}
	p.resolveTouched(c, now)
	if c.first {
		p.releaseReservations(s)
	}
	promoted := p.promoteWaiting(now)
	return p.updates(append([]*changes{c}, promoted...))
}

// source returns the source with the given name, and adds it if it is unknown.
func (p *Pods) source(name string) *source {
	s, ok := p.sources[name]
	if !ok {
		s = newSource(name)
		p.sources[name] = s
		p.ordered = sourcesOf(p.sources)
	}
	return s
}
