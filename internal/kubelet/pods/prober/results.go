package prober

import "slices"

// set stores a worker's result and queues an update for its pod if the result has changed.
func (p *Prober) set(w *worker, id string, healthy bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w.removed {
		return
	}

	have, known := p.results[id][w.key.kind]
	if known && have == healthy {
		return
	}
	if have {
		w.symptoms.addLoss()
	}
	if p.results[id] == nil {
		p.results[id] = map[kind]bool{}
	}
	p.results[id][w.key.kind] = healthy
	w.resultID = id
	if w.key.kind == startup && healthy {
		// The container's other probes were waiting for this.
		for _, k := range []kind{liveness, readiness} {
			if other := p.workers[key{w.key.uid, w.key.container, k}]; other != nil {
				other.wake.Notify()
			}
		}
	}

	if !slices.Contains(p.changed, w.key.uid) {
		p.changed = append(p.changed, w.key.uid)
	}
	p.wake.Notify()
}

// forget drops a worker's result after its container was replaced.
func (p *Prober) forget(w *worker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked(w.resultID, w.key.kind)
	w.resultID = ""
	w.symptoms = symptoms{}
}

func (p *Prober) forgetLocked(id string, k kind) {
	delete(p.results[id], k)
	if len(p.results[id]) == 0 {
		delete(p.results, id)
	}
}
