package desired

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// applyFull replaces a source's entries with a full set.
func (p *Pods) applyFull(s *source, d Delivery, c *changes) {
	s.duplicates = nil
	retained := 0
	known := len(s.entries)
	s.nextOrder = 0
	for i, pod := range d.Pods {
		e := s.find(s.nextOrder, pod)
		if e != nil && e.round == s.round { // the UID occurs earlier in this set
			s.duplicates = append(s.duplicates, duplicate{pod, d.location(i)})
			continue
		}
		if e != nil && (e.pod == pod || nameOf(e.pod) == nameOf(pod)) {
			retained++
			p.renew(s, e, pod)
			e.order = s.nextOrder
			s.nextOrder++
		} else {
			if e != nil { // a renamed pod is a new pod
				known--
				p.remove(s, e, c)
			}
			e = p.put(s, pod)
		}
		e.location = d.location(i)
		e.round = s.round
		s.remember(e)
	}

	if retained < known { // some entries are missing from the set
		for _, e := range s.entries {
			if e.round != s.round {
				p.remove(s, e, c)
			}
		}
	}

	s.last = trim(s.last, s.nextOrder)
	for name := range s.shared {
		s.reorder(name)
		p.touched = append(p.touched, s.names[name])
	}
}

// trim returns the first n elements of list and clears the rest.
func trim(list []*entry, n int) []*entry {
	clear(list[n:])
	return list[:n]
}

// applyDelta updates the entries named in a delta. A pod that is both removed and added in one
// delta is retained.
func (p *Pods) applyDelta(s *source, d Delivery, c *changes) {
	for i, pod := range d.Pods {
		e := s.entries[pod.UID]
		if e != nil && nameOf(e.pod) != nameOf(pod) { // a renamed pod is a new pod
			p.remove(s, e, c)
			e = nil
		}
		if e == nil {
			p.removeRestored(s, nameOf(pod), c)
			e = p.put(s, pod)
		} else {
			p.renew(s, e, pod)
		}
		e.location = d.location(i)
		e.round = s.round
	}

	for _, uid := range d.Removed {
		if e := s.entries[uid]; e != nil && e.round != s.round {
			p.remove(s, e, c)
		}
	}

	// A duplicate is forgotten once this delta has removed or redelivered the pod with its UID.
	s.duplicates = slices.DeleteFunc(s.duplicates, func(dup duplicate) bool {
		e := s.entries[dup.pod.UID]
		return e == nil || e.round == s.round
	})
}

// applyRestored adds the pods that the source has not delivered itself.
func (p *Pods) applyRestored(s *source, d Delivery) {
	for i, pod := range d.Pods {
		if s.entries[pod.UID] == nil && s.names[nameOf(pod)] == nil {
			e := p.put(s, pod)
			e.location = d.location(i)
			e.round = s.round
			e.restored = true
		}
	}
}

// removeRestored removes a restored pod whose name the source now uses for another pod.
func (p *Pods) removeRestored(s *source, name types.NamespacedName, c *changes) {
	if e := s.names[name]; e != nil && e.restored {
		p.remove(s, e, c)
	}
}

// put appends a pod to its source.
func (p *Pods) put(s *source, pod *corev1.Pod) *entry {
	e := s.put(pod, s.nextOrder)
	s.nextOrder++
	p.touched = append(p.touched, e)
	return e
}

// renew records a new delivery of a known pod.
func (p *Pods) renew(s *source, e *entry, pod *corev1.Pod) {
	e.restored = false
	if !s.sameVersion(e.pod, pod) {
		e.pod = pod
		e.uncompared = true
		p.touched = append(p.touched, e)
	}
}

// remove removes an entry. If the source has another entry with the same name, that entry is touched so
// that it can become active.
func (p *Pods) remove(s *source, e *entry, c *changes) {
	name := nameOf(e.pod)
	if e.stored != nil {
		c.note(OpRemove, e)
		e.stored = nil
		if s.static {
			delete(p.owners, name)
			p.freed = append(p.freed, name)
		}
	}
	s.drop(e)
	p.checkClash(name)
	if first := s.names[name]; first != nil {
		p.touched = append(p.touched, first)
	} else {
		delete(s.waiting, name)
	}
}

// resolveTouched decides which of the touched pods are active and records the changes.
func (p *Pods) resolveTouched(c *changes, now time.Time) {
	for _, e := range p.touched {
		switch {
		case e.pod == nil: // removed later in the same delivery
		case e.stored != nil && len(c.source.shared) == 0: // active, and no name in the source is shared
			p.compare(c, e)
		default:
			p.resolve(c, nameOf(e.pod), now)
		}
	}
	clear(p.touched)
	p.touched = p.touched[:0]
}

// resolve decides which pod with a given name is active.
func (p *Pods) resolve(c *changes, name types.NamespacedName, now time.Time) {
	s := c.source
	first := s.names[name]
	for e := first.next; e != nil; e = e.next {
		if e.stored != nil {
			c.note(OpRemove, e)
			e.stored = nil
		}
	}

	if first.stored != nil {
		p.compare(c, first)
		return
	}
	if s.static {
		owner := p.owners[name]
		if owner == nil {
			owner = p.reserved[name]
		}
		if owner != nil && owner != s {
			s.waiting[name] = true
			return
		}
		delete(s.waiting, name)
		p.owners[name] = s
	}

	first.stored = adopt(first.pod, s.name, now)
	first.uncompared = false
	c.note(c.added, first)
	p.checkClash(name)
}

// compare records the change to an active pod, if any.
func (p *Pods) compare(c *changes, e *entry) {
	if !e.uncompared {
		return
	}
	e.uncompared = false
	stored, op, changed := c.source.change(e.stored, e.pod)
	if changed {
		e.stored = stored
		c.note(op, e)
		p.checkClash(nameOf(stored))
	}
}

// promoteWaiting activates the pods that were waiting for a freed name.
func (p *Pods) promoteWaiting(now time.Time) []*changes {
	if len(p.freed) == 0 {
		return nil
	}
	var promoted []*changes
	for _, s := range p.ordered {
		c := &changes{source: s, added: OpAdd}
		for _, name := range p.freed {
			if s.waiting[name] && p.owners[name] == nil {
				p.resolve(c, name, now)
			}
		}
		if c.has(OpAdd) {
			promoted = append(promoted, c)
		}
	}
	p.freed = nil
	return promoted
}

// Reserve reserves a name for a static source whose pod with that name is still running from a
// previous kubelet process. No other static source gets the name until this one has delivered a
// full set. Otherwise the order in which sources report after a restart would decide which pod
// continues to run. Reserve ignores sources that are unknown or have already reported.
func (p *Pods) Reserve(name types.NamespacedName, source string) {
	if s := p.sources[source]; s != nil && s.static && !s.seen {
		p.reserved[name] = s
	}
}

// releaseReservations frees the names reserved for a source, once it has reported.
func (p *Pods) releaseReservations(s *source) {
	for name, owner := range p.reserved {
		if owner == s {
			delete(p.reserved, name)
			p.freed = append(p.freed, name)
		}
	}
}
