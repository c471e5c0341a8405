package nameserver

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
)

const (
	// outageAfter is the number of consecutive failures that make an outage.
	outageAfter = 3
	// outageExpiry ends an outage if no client's query has failed for that long.
	outageExpiry = 5 * time.Minute
	// failureLogInterval limits the log to one failure in that time.
	failureLogInterval = 10 * time.Second
)

// A monitor counts queries, logs failures, and detects outages of the upstream resolvers. It is safe
// for concurrent use.
type monitor struct {
	log *slog.Logger

	mu       sync.Mutex // guards the fields below
	counters handover.Counters
	streaks  map[string]*streak // by forward zone
	logged   time.Time          // when a failure was last logged
	unlogged int                // failures since then
}

// A streak is the consecutive failures of one zone's resolvers.
type streak struct {
	handover.Outage

	failures int
	last     time.Time
	question dns.Question // the question that failed last
}

func newMonitor(log *slog.Logger) *monitor { return &monitor{log: log, streaks: map[string]*streak{}} }

// count changes the counters.
func (m *monitor) count(change func(*handover.Counters)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.counters)
}

// succeeded records that the resolvers of a zone work.
func (m *monitor) succeeded(zone string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.streaks[zone]; s != nil && s.failures >= outageAfter {
		m.log.Info("DNS forwarding recovered", "name", zone)
	}
	delete(m.streaks, zone)
}

// failed records that the resolvers could not answer a client's question. responded is whether one
// of them responded, with an error.
func (m *monitor) failed(to upstream, question dns.Question, responded bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.counters.ForwardFailures++
	m.unlogged++
	if now.Sub(m.logged) >= failureLogInterval {
		m.log.Warn("cannot forward a DNS query", "name", question.Name, "address", to.String(), "err", err, "failures", m.unlogged)
		m.logged = now
		m.unlogged = 0
	}

	s := m.streaks[to.zone]
	if s == nil || now.Sub(s.last) > outageExpiry {
		s = &streak{Outage: handover.Outage{Zone: to.zone, Since: now}}
		m.streaks[to.zone] = s
	}

	// A resolver that keeps failing for one name is no outage: that name's servers may be down.
	if !responded || question.Name != s.question.Name {
		s.failures++
	}

	s.Resolvers = to.String()
	s.Cause = err.Error()
	s.last = now
	s.question = question
}

// outages returns the current outages, sorted by zone.
func (m *monitor) outages() []streak {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []streak
	for _, zone := range slices.Sorted(maps.Keys(m.streaks)) {
		if s := m.streaks[zone]; s.failures >= outageAfter && time.Since(s.last) <= outageExpiry {
			all = append(all, *s)
		}
	}
	return all
}

func (m *monitor) stats() handover.Stats {
	var stats handover.Stats
	for _, s := range m.outages() {
		stats.Outages = append(stats.Outages, s.Outage)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	stats.Counters = m.counters
	return stats
}
