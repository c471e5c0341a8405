package replicas

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A fakeLease merges patches of annotations. test/integration/scraping uses a real API server.
type fakeLease struct {
	*httptest.Server
	mu     sync.Mutex
	object leaseObject
}

func startLease(t *testing.T) *fakeLease {
	l := &fakeLease{}
	l.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if json.NewDecoder(r.Body).Decode(&l.object) == nil {
			maps.DeleteFunc(l.object.Metadata.Annotations, func(_ string, value *string) bool { return value == nil })
			_ = json.NewEncoder(w).Encode(l.object)
		}
	}))
	t.Cleanup(l.Close)
	return l
}

func (l *fakeLease) newSet(t *testing.T, name string, period time.Duration) *Set {
	s, err := New(Config{
		Settings: Settings{Name: name}, API: apiclient.Client{HTTP: l.Client(), URL: l.URL},
		Store: store.New(store.Config{Resolution: time.Hour}), Resolution: period,
		Changed: func() {}, Registerer: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func members(t *testing.T, s *Set, changes map[id]*member) map[id]member {
	all, err := s.lease.update(t.Context(), changes)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestOwnership(t *testing.T) {
	owner := func(node string, all ...id) (owner id) {
		for _, self := range all {
			s := Set{identity: identity{id: self}, peers: map[id]*peer{"dead": {id: "dead"}}}
			for _, other := range all {
				s.peers[other] = &peer{id: other, alive: other != self}
			}
			if s.Owns(node) {
				owner += self
			}
		}
		return owner
	}
	shares := map[id]int{}
	for i := range 3000 {
		before, after := owner(fmt.Sprint(i), "a", "b", "c"), owner(fmt.Sprint(i), "a", "b")
		shares[before]++
		switch {
		case len(before) != 1:
			t.Fatalf("node %d: got the owners %q, want one", i, before)
		case len(after) != 1:
			t.Fatalf("node %d: without c: got the owners %q, want one", i, after)
		case before != "c" && after != before:
			t.Fatalf("node %d: it moved from %q to %q, although only c has left", i, before, after)
		}
	}
	if min(shares["a"], shares["b"], shares["c"]) < 900 {
		t.Errorf("shares: %v", shares)
	}
}

func TestOneAddressCannotOccupyAllStreams(t *testing.T) {
	s := startLease(t).newSet(t, "one", time.Hour)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	testkit.Run(t, func(ctx context.Context) error { s.serve(ctx, listener); return nil })
	dial := func(from string) net.Conn {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		conn, err := dialer.DialContext(t.Context(), "tcp", listener.Addr().String())
		testkit.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	for range 2 * maxFollowers {
		dial("127.0.0.2")
	}

	// In TLS 1.3, the client's handshake ends before the server checks the client's certificate.
	conn := tls.Client(dial("127.0.0.3"), s.identity.tlsConfig(func(id) bool { return true }))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := conn.HandshakeContext(ctx); err != nil {
		t.Errorf("the handshake from another address: %v", err)
	}
}

func TestRecordsArriveWhole(t *testing.T) {
	const nodes = batchRecords + 1
	l := startLease(t)
	one, two := l.newSet(t, "one", 3*time.Second), l.newSet(t, "two", 3*time.Second)
	scrape := func(cpu int64) {
		series := store.Series{Usage: store.Usage{CPU: cpu, Swap: store.Unknown, Window: 1}, BeforeReset: &store.Counter{CPU: 2}, BaseAge: 3}
		// Records are identified by their times, which the transfer shifts slightly.
		at := time.Now().Add(time.Duration(cpu-3) * time.Hour)
		for i := range nodes {
			one.cfg.Store.Put(store.Record{
				Status:   v1alpha1.ScrapeStatus{Name: fmt.Sprint(i), LastScrape: at, Warning: &v1alpha1.Failure{Reason: v1alpha1.ClockSkew}},
				Snapshot: &store.Snapshot{Received: at, Node: series, Pods: []store.Pod{{Name: "web", Containers: []store.Container{{Name: "app", Series: series}}}}},
				Disk:     &store.Disk{Received: at, Pods: []store.PodDisk{{EphemeralBytes: cpu, Volumes: []store.Volume{{Claim: "orders"}}}}},
			})
		}
	}
	same := func() bool {
		want := one.cfg.Store.Records()
		for i := range want {
			want[i].Status.Replica = "one"
		}
		return slices.EqualFunc(two.cfg.Store.Records(), want, func(a, b store.Record) bool {
			return cmp.Equal(a, b, cmpopts.EquateApproxTime(time.Minute))
		})
	}
	for i := range nodes {
		one.cfg.Store.Add(&store.Target{Name: fmt.Sprint(i)})
		two.cfg.Store.Add(&store.Target{Name: fmt.Sprint(i)})
	}
	scrape(1)
	stop := testkit.Run(t, one.Run)
	testkit.Run(t, two.Run)
	testkit.Until(t, "existing records arrive", same)
	scrape(2)
	testkit.Until(t, "new records arrive", same)
	one.cfg.Store.Demand(store.AllNodes)
	testkit.Until(t, "demand arrives", func() bool { return !two.cfg.Store.Demanded(store.AllNodes).IsZero() })
	stop()
	testkit.Until(t, "one has left", func() bool { return two.Size() == 1 && len(members(t, two, nil)) == 1 })
}

func TestDemandRetainsItsScope(t *testing.T) {
	now := time.Now()
	earlier := now.Add(-time.Minute)
	// Each value is the times of the last demands for the nodes with claims, and for all nodes.
	received := func(b batch) [2]time.Time {
		receiver := store.New(store.Config{})
		b.mergeInto(receiver)
		return [2]time.Time{receiver.Demanded(store.NodesWithClaims), receiver.Demanded(store.AllNodes)}
	}
	for name, want := range map[string][2]time.Time{
		"no reader": {}, "volumes": {now, {}}, "all nodes": {now, now}, "all nodes, then volumes": {now, earlier},
	} {
		sender := store.New(store.Config{})
		sender.DemandAt(store.AllNodes, want[1])
		sender.DemandAt(store.NodesWithClaims, want[0])
		if diff := cmp.Diff(received(newBatch(sender, nil)), want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
	if diff := cmp.Diff(received(batch{Demanded: now}), [2]time.Time{now, now}); diff != "" {
		t.Errorf("from release 0.6 (-got +want):\n%s", diff)
	}
}

func TestNonMembersAreRejected(t *testing.T) {
	l := startLease(t)
	s, stranger := l.newSet(t, "one", 3*time.Second), l.newSet(t, "stranger", time.Hour)
	testkit.Run(t, s.Run)
	testkit.Until(t, "it is in the Lease", func() bool { return len(members(t, s, nil)) == 1 })
	entry := members(t, s, nil)[s.identity.id]
	reads := func(config *tls.Config) bool {
		socket, err := net.Dial("tcp", entry.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		n, _ := tls.Client(socket, config).Read(make([]byte, 1))
		return n > 0
	}
	config := stranger.identity.tlsConfig(func(id) bool { return true })
	if reads(config) || reads(&tls.Config{InsecureSkipVerify: true}) {
		t.Error("a non-member reads samples")
	}
	testkit.Until(t, "it is served once it is in the Lease", func() bool {
		members(t, s, map[id]*member{stranger.identity.id: {Address: "127.0.0.1:1"}})
		return reads(config)
	})
	testkit.Until(t, "another key at a replica's address is rejected", func() bool {
		return fmt.Sprint(stranger.receive(t.Context(), &peer{id: "other", member: entry})) == "the peer's key does not match the Lease"
	})
}

func TestDeadReplicaIsPruned(t *testing.T) {
	s := startLease(t).newSet(t, "one", 20*time.Millisecond)
	members(t, s, map[id]*member{"dead": {Address: "127.0.0.1:1"}})
	testkit.Run(t, s.Run)
	testkit.Until(t, "it is pruned", func() bool { return members(t, s, nil)["dead"] == member{} && !s.isMember("dead") })
}

func TestClocksNeedNotAgree(t *testing.T) {
	now := time.Now()
	theirs := now.Add(time.Hour)
	sampled := theirs.Add(-time.Second)
	b := batch{Sent: theirs, Records: []store.Record{{Snapshot: &store.Snapshot{Received: sampled, ClockSet: sampled}, OwnerSampled: sampled}}, Demanded: sampled}
	b.localize(now, "one", "two")
	r := b.Records[0]
	got := []time.Time{r.Snapshot.Received, r.Snapshot.ClockSet, r.OwnerSampled, b.Demanded, r.Status.LastSuccess}
	local := now.Add(-time.Second)
	if diff := cmp.Diff(got, []time.Time{local, local, local, local, {}}); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}
