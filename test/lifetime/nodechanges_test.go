//go:build full

package lifetime

import (
	"strings"
	"time"
)

// awaitFallback waits until every application serves and status has an error that contains text. It
// then writes a record to each application.
func (c *checker) awaitFallback(text string) *violation {
	began := time.Now()
	deadline := began.Add(recoveryTimeout)
	for {
		s := c.host.status()
		serving, pending, unsafe := c.observe()
		if unsafe != nil {
			return unsafe
		}
		isReported := s.Ready && strings.Contains(s.errors(), text)
		if pending == nil && !isReported {
			pending = violated(statusIsTrue, "the node is not ready, or no error contains %q: %s", text, s.errors())
		}
		if pending == nil {
			return c.write(serving)
		}
		if time.Now().After(deadline) {
			return pending
		}
		time.Sleep(statusInterval(began))
	}
}
