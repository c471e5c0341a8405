// Package replicas lets several metrics servers share the scraping, and each serve the whole.
//
// A replica makes a key when it starts, and announces it with its address in an annotation
// of one Lease. Whoever may write that Lease is a replica: connections between them are
// mutual TLS with exactly those keys. Each replica follows every other one, which streams
// what it scrapes.
//
// The replicas that are heard from divide the nodes by rendezvous hashing. So a failover
// needs no API server, and moves only the nodes of the replica that failed. Replicas need
// not agree on who is there: at worst a node is scraped twice.
//
// A Set's methods are safe for concurrent use.
package replicas

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// prunePeriods is after how many periods of silence a replica is taken out of the Lease.
	// One that lives puts itself back.
	prunePeriods = 10
	// leaveTimeout is how long a shutdown waits for the API server.
	leaveTimeout = 2 * time.Second
)

// Settings say how a replica and the others find each other.
type Settings struct {
	// Lease lists the replicas. It is created if it is missing.
	Lease types.NamespacedName
	// Name is what people know this replica by: its pod's name.
	Name string
	// Host is the local address at which the others reach this replica. Empty means the
	// one from which the API server is reached.
	Host string
	// Port is the port for the others; 0 means any that is free.
	Port int
}

// Config is what a Set needs. All but Host and Port are required.
type Config struct {
	Settings
	API   apiclient.Client
	Store *store.Store
	// Resolution is the scrape period. It must be the same in all replicas.
	Resolution time.Duration
	// Changed is called when the answers of Owns have changed.
	Changed    func()
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Set is this replica and the others that it knows of.
type Set struct {
	cfg      Config
	identity identity
	lease    *lease
	// A replica sends at every beat, and counts as gone after a silence. The silence and
	// the spread of the scrapes that follow it fit in one period.
	beat, silence time.Duration
	err           error // the last that Run met

	mu    sync.RWMutex // guards the fields below, and those of each peer
	peers map[id]*peer
}

// A peer is another replica.
type peer struct {
	id     id     // immutable
	member member // immutable
	stop   context.CancelFunc
	alive  bool
	since  time.Time // when alive last changed
}

// New returns a Set of this replica alone, and registers its metrics.
func New(cfg Config) (*Set, error) {
	s := &Set{cfg: cfg, beat: cfg.Resolution / 10, silence: cfg.Resolution / 2, peers: map[id]*peer{}}
	var err error
	if s.identity, err = newIdentity(); err != nil {
		return nil, fmt.Errorf("make this replica's key: %w", err)
	}
	if s.lease, err = newLease(cfg.API, cfg.Lease); err != nil {
		return nil, fmt.Errorf("make a client for Lease %s: %w", cfg.Lease, err)
	}
	return s, cfg.Registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "metrics_server_replicas", Help: "Replicas that share the nodes, as this one sees it.",
	}, func() float64 { return float64(s.Size()) }))
}

// Owns reports whether a node is this replica's to scrape.
func (s *Set) Owns(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	own := score(s.identity.id, node)
	for _, p := range s.peers {
		if p.alive && score(p.id, node) > own {
			return false
		}
	}
	return true
}

func score(replica id, node string) uint64 {
	sum := sha256.Sum256([]byte(string(replica) + node))
	return binary.BigEndian.Uint64(sum[:])
}

// Size counts this replica and those that it hears from.
func (s *Set) Size() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := 1
	for _, p := range s.peers {
		if p.alive {
			n++
		}
	}
	return n
}

// Run takes part until ctx is done. The store should have its nodes by now. Nothing that
// goes wrong ends Run: a replica that is alone scrapes every node, and logs why.
func (s *Set) Run(ctx context.Context) error {
	listener, err := s.listen(ctx)
	for ; err != nil; listener, err = s.listen(ctx) {
		s.report(ctx, fmt.Errorf("listen for other replicas (--peer-address, --peer-port): %w", err))
		if !retry.Sleep(ctx, s.cfg.Resolution) {
			return nil
		}
	}
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.serve(ctx, listener) })

	self := member{Name: s.cfg.Name, Address: listener.Addr().String()}
	for pause := time.Duration(0); retry.Sleep(ctx, pause); {
		changes := s.silentPeers()
		changes[s.identity.id] = &self
		members, err := s.lease.update(ctx, changes)
		s.report(ctx, err)
		if pause = s.cfg.Resolution / 3; errors.Is(err, errForbidden) {
			pause = 4 * s.cfg.Resolution
		} else if err == nil {
			s.setMembers(ctx, &tasks, members)
		}
	}
	s.leave(ctx)
	return nil
}

func (s *Set) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if _, err := s.lease.update(ctx, map[id]*member{s.identity.id: nil}); err != nil {
		s.cfg.Log.Debug("this replica stays in the Lease until another prunes it", "err", err)
	}
}

func (s *Set) listen(ctx context.Context) (net.Listener, error) {
	host := s.cfg.Host
	if host == "" {
		// Connecting a UDP socket chooses a route, and sends nothing.
		route, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(s.lease.url.Hostname(), "443"))
		if err != nil {
			return nil, err
		}
		defer route.Close()
		host = route.LocalAddr().(*net.UDPAddr).IP.String()
	}
	return new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, fmt.Sprint(s.cfg.Port)))
}

// report logs err if it is news.
func (s *Set) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && (s.err == nil || errors.Is(err, errForbidden) != errors.Is(s.err, errForbidden)) {
		s.cfg.Log.Warn("other replicas cannot be found; without any, this one scrapes every node", "err", err)
	}
	s.err = err
}

// silentPeers returns the changes to the Lease that remove replicas long unheard of.
func (s *Set) silentPeers() map[id]*member {
	s.mu.RLock()
	defer s.mu.RUnlock()
	changes := map[id]*member{}
	for _, p := range s.peers {
		if !p.alive && time.Since(p.since) > prunePeriods*s.cfg.Resolution {
			changes[p.id] = nil
		}
	}
	return changes
}

// setMembers follows the replicas that are in the Lease, and no others.
func (s *Set) setMembers(ctx context.Context, tasks *sync.WaitGroup, members map[id]member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range s.peers {
		if members[id] != p.member {
			p.stop()
			delete(s.peers, id)
		}
	}
	for id, m := range members {
		if id != s.identity.id && s.peers[id] == nil {
			peerCtx, stop := context.WithCancel(ctx)
			p := &peer{id: id, member: m, stop: stop, since: time.Now()}
			s.peers[id] = p
			tasks.Go(func() { s.follow(peerCtx, p) })
		}
	}
}

func (s *Set) isMember(replica id) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.peers[replica] != nil
}

// setAlive records whether a peer is heard from, and reports whether that is news.
func (s *Set) setAlive(p *peer, alive bool) bool {
	s.mu.Lock()
	changed := p.alive != alive
	if changed {
		p.alive, p.since = alive, time.Now()
	}
	s.mu.Unlock()
	if changed {
		s.cfg.Changed()
	}
	return changed
}
