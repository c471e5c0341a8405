package pleg

import (
	"slices"
	"time"
)

// Hanging returns the calls that have been pending or failing for at least d, oldest first.
func (g *Generator) Hanging(d time.Duration) []pendingCall {
	g.health.mu.Lock()
	defer g.health.mu.Unlock()
	return slices.DeleteFunc(g.health.callsLocked(), func(c pendingCall) bool { return time.Since(c.Since) < d })
}
