package pleg

import "time"

// Hanging returns the calls that have been pending or failing for at least d, oldest first.
func (g *Generator) Hanging(d time.Duration) []pendingCall {
	g.health.mu.Lock()
	defer g.health.mu.Unlock()
	return g.health.callsLocked(d)
}
