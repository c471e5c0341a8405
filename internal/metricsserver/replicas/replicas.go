// Package replicas shards scraping among several metrics servers, each of which serves the whole
// cluster.
//
// A replica generates a key at startup and announces it, with its address, in an annotation on a
// shared Lease. Write access to that Lease defines membership: replicas connect by mutual TLS with
// exactly those keys. Each replica follows all others, which stream what they scrape.
//
// The live replicas divide the nodes by rendezvous hashing, so a failover needs no API server and
// moves only the failed replica's nodes. Replicas need not agree on membership: at worst a node is
// scraped twice.
//
// Run polls the Lease. It starts one goroutine that accepts connections, one that closes the
// listener, one per follower to send, and one per peer to receive into the store, and waits for all
// of them when its context is done. A Set's methods are safe for concurrent use.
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
	// prunePeriods is the number of silent periods after which a replica is removed from the Lease.
	// A live replica adds itself again.
	prunePeriods = 10
	// leaveTimeout is how long a shutdown waits for the API server.
	leaveTimeout = 2 * time.Second
)

// Settings configures how replicas find each other.
type Settings struct {
	// Lease lists the replicas. It is created if it is missing.
	Lease types.NamespacedName
	// Name identifies this replica in logs and status. It is the pod's name.
	Name string
	// Host is the local address that other replicas connect to. If empty, it is the source address
	// of the route to the API server.
	Host string
	// Port is the port that other replicas connect to; 0 picks a free one.
	Port int
}

// Config configures a Set. All fields except Host and Port are required.
type Config struct {
	Settings
	API   apiclient.Client
	Store *store.Store
	// Resolution is the scrape period. It must be the same in all replicas.
	Resolution time.Duration
	// Changed is called when the results of Owns have changed.
	Changed    func()
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Set is this replica and its known peers.
type Set struct {
	cfg      Config
	identity identity
	lease    *lease
	// A replica sends at every heartbeat, and counts as dead after peerTimeout. The other replicas then take
	// over its nodes. The timeout and their first scrapes of those nodes fit in one period.
	heartbeat, peerTimeout time.Duration
	err                    error // the last error in Run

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

// New returns a Set without peers, and registers its metrics.
func New(cfg Config) (*Set, error) {
	s := &Set{cfg: cfg, heartbeat: cfg.Resolution / 10, peerTimeout: cfg.Resolution / 2, peers: map[id]*peer{}}
	var err error
	s.identity, err = newIdentity()
	if err != nil {
		return nil, fmt.Errorf("generate this replica's key: %w", err)
	}
	s.lease, err = newLease(cfg.API, cfg.Lease)
	if err != nil {
		return nil, fmt.Errorf("create client for Lease %s: %w", cfg.Lease, err)
	}
	return s, cfg.Registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "metrics_server_replicas", Help: "Number of replicas that share the scraping, as known to this replica.",
	}, func() float64 { return float64(s.Size()) }))
}

// Owns reports whether this replica is responsible for scraping a node.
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

// score is the weight of rendezvous hashing: the live replica with the highest score owns the node.
func score(replica id, node string) uint64 {
	sum := sha256.Sum256([]byte(string(replica) + node))
	return binary.BigEndian.Uint64(sum[:])
}

// Size returns the number of live replicas, including this one.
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

// Run takes part in sharding until ctx is done. The store should already contain the nodes. No
// error ends Run: an isolated replica logs the cause and scrapes every node.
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
	for interval := time.Duration(0); retry.Sleep(ctx, interval); {
		changes := s.silentPeers()
		changes[s.identity.id] = &self
		members, err := s.lease.update(ctx, changes)
		s.report(ctx, err)
		interval = s.cfg.Resolution / 3
		if errors.Is(err, errForbidden) {
			interval = 4 * s.cfg.Resolution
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
		s.cfg.Log.Debug("cannot leave the Lease; another replica will prune this one", "err", err)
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

// report logs err unless it repeats the previous kind of error.
func (s *Set) report(ctx context.Context, err error) {
	isNewKind := s.err == nil || errors.Is(err, errForbidden) != errors.Is(s.err, errForbidden)
	if err != nil && ctx.Err() == nil && isNewKind {
		s.cfg.Log.Warn("cannot discover other replicas; without any, this one scrapes every node", "err", err)
	}
	s.err = err
}

// silentPeers returns the Lease changes that remove replicas silent for prunePeriods.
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

// setMembers follows exactly the replicas that are in the Lease.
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

// setAlive records whether a peer is live, and reports whether that changed.
func (s *Set) setAlive(p *peer, alive bool) bool {
	s.mu.Lock()
	changed := p.alive != alive
	if changed {
		p.alive = alive
		p.since = time.Now()
	}
	s.mu.Unlock()
	if changed {
		s.cfg.Changed()
	}
	return changed
}
