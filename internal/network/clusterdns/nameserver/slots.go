package nameserver

import (
	"net/netip"
	"sync"
)

// A slotPool limits concurrent work, and shares the limit among clients. A client gets a slot only while it holds fewer
// than are free. So one client gets at most half of the slots, and several busy clients approach equal shares, with
// one more share left for the others. It is safe for concurrent use.
type slotPool struct {
	mu   sync.Mutex // guards the fields below
	free int
	held map[netip.Addr]int
}

func newSlotPool(size int) *slotPool {
	return &slotPool{free: size, held: map[netip.Addr]int{}}
}

// acquire reports whether the client has got a slot. It does not wait.
func (p *slotPool) acquire(client netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[client] >= p.free {
		return false
	}
	p.held[client]++
	p.free--
	return true
}

func (p *slotPool) release(client netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free++
	p.held[client]--
	if p.held[client] == 0 {
		delete(p.held, client)
	}
}
