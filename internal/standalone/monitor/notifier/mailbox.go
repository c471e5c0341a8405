package notifier

import "github.com/holdfast-dev/holdfast/internal/lib/health"

// A mailbox passes the results of evaluations to a Run method. It stores only the newest result that
// Run has not received, so a slow Run never delays the monitor.
type mailbox chan []health.Problem

func newMailbox() mailbox { return make(mailbox, 1) }

// put replaces the stored result. It does not block, and calls must not overlap.
func (m mailbox) put(problems []health.Problem) {
	select {
	case <-m:
	default:
	}
	m <- problems
}
