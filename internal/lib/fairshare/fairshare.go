// Package fairshare shares a limit on concurrent work among clients, so that no client can lock out the others.
package fairshare

import (
	"net/netip"
	"sync"
)

// A Pool is a fixed number of slots. A client gets a slot only while it holds fewer than are free. So one client gets
// at most half of the slots, and busy clients whose work keeps ending approach equal shares, with one more share left
// for the others. It is safe for concurrent use.
type Pool[Client comparable] struct {
	mu   sync.Mutex // guards the fields below
	free int
	held map[Client]int
}

// New returns a pool in which a single client can hold perClient slots. The pool has twice as many.
func New[Client comparable](perClient int) *Pool[Client] {
	return &Pool[Client]{free: 2 * perClient, held: map[Client]int{}}
}

// Acquire reports whether the client has got a slot. It does not wait.
func (p *Pool[Client]) Acquire(client Client) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[client] >= p.free {
		return false
	}
	p.held[client]++
	p.free--
	return true
}

// Release frees a slot that the client has acquired.
func (p *Pool[Client]) Release(client Client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free++
	p.held[client]--
	if p.held[client] == 0 {
		delete(p.held, client)
	}
}

// Source returns the client for a remote address of the form IP:PORT. All other addresses count as one client.
func Source(remote string) netip.Addr {
	address, err := netip.ParseAddrPort(remote)
	if err != nil {
		return netip.Addr{}
	}
	return address.Addr().Unmap()
}
