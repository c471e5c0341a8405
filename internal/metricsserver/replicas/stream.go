package replicas

import (
	"context"
	"crypto/tls"
	"encoding/gob"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fairshare"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// maxFollowers limits the concurrent connections from one address. Followers are the replicas that receive this
	// replica's stream, but the unauthenticated handshakes of any pod count too.
	maxFollowers = 64
	// batchRecords limits a batch, and with it the buffers at both ends.
	batchRecords = 64
)

// A batch is one message of the stream, in gob. An empty one is a heartbeat.
type batch struct {
	// Sent is when the batch was sent. Like the times in Records, it is by the sender's clock.
	Sent    time.Time
	Records []store.Record
	// Demanded is the time of the sender's last demand, of any scope. A client reads all nodes from one replica,
	// so the replicas that scrape those nodes must learn of the demand.
	Demanded time.Time
	// AllNodesLag is how long before Demanded the last demand for all nodes was. Releases up to 0.6 have only
	// that scope, and omit the field.
	AllNodesLag time.Duration
}

// newBatch returns a batch of records, with the demand of their store.
func newBatch(s *store.Store, records []store.Record) batch {
	demanded := s.Demanded(store.NodesWithClaims)
	return batch{Sent: time.Now(), Records: records, Demanded: demanded, AllNodesLag: demanded.Sub(s.Demanded(store.AllNodes))}
}

// mergeInto stores the content of a localized batch.
func (b *batch) mergeInto(s *store.Store) {
	s.DemandAt(store.NodesWithClaims, b.Demanded)
	s.DemandAt(store.AllNodes, b.Demanded.Add(-b.AllNodesLag))
	for _, r := range b.Records {
		s.Merge(r)
	}
}

// serve streams to every replica that connects, until ctx is done.
func (s *Set) serve(ctx context.Context, listener net.Listener) {
	var streams sync.WaitGroup
	defer streams.Wait()
	streams.Go(func() {
		<-ctx.Done()
		_ = listener.Close() // unblocks Accept
	})
	config := s.identity.tlsConfig(s.isMember)
	slots := fairshare.New[netip.Addr](maxFollowers)
	for ctx.Err() == nil {
		socket, err := listener.Accept()
		if err != nil {
			retry.Sleep(ctx, s.heartbeat)
			continue
		}
		source := fairshare.Source(socket.RemoteAddr().String())
		if !slots.Acquire(source) {
			_ = socket.Close() // nothing was written
			continue
		}
		streams.Go(func() {
			defer slots.Release(source)
			closeSocket := closeWith(ctx, socket)
			defer closeSocket()
			err := s.send(ctx, tls.Server(socket, config))
			s.cfg.Log.Debug("a stream to a replica ended", "address", socket.RemoteAddr(), "err", err)
		})
	}
}

// closeWith closes socket when ctx is done or the returned function is called.
func closeWith(ctx context.Context, socket net.Conn) func() {
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	return func() {
		stop()
		socket.Close()
	}
}

// send streams all of this replica's records, and then each new scrape.
func (s *Set) send(ctx context.Context, conn *tls.Conn) error {
	handshake, cancel := context.WithTimeout(ctx, s.peerTimeout)
	defer cancel()
	if err := conn.HandshakeContext(handshake); err != nil {
		return err
	}

	follower := idOf(conn.ConnectionState().PeerCertificates[0])
	encoder := gob.NewEncoder(conn)
	records, version := s.cfg.Store.Since(0)
	for s.isMember(follower) {
		n := min(len(records), batchRecords)
		if err := conn.SetDeadline(time.Now().Add(s.peerTimeout)); err != nil {
			return err
		}
		if err := encoder.Encode(newBatch(s.cfg.Store, records[:n])); err != nil {
			return err
		}
		records = records[n:]
		if len(records) > 0 {
			continue
		}
		if !retry.Sleep(ctx, s.heartbeat) {
			break
		}
		records, version = s.cfg.Store.Since(version)
	}
	return nil
}

// follow receives a peer's stream, and reconnects, until ctx is done.
func (s *Set) follow(ctx context.Context, p *peer) {
	// The peer rejects this replica until it has read the Lease, so early failures are expected.
	discovered := time.Now()
	logged := false
	for {
		err := s.receive(ctx, p)
		lost := s.setAlive(p, false)
		isOverdue := !logged && time.Since(discovered) > s.cfg.Resolution
		if ctx.Err() == nil && (lost || isOverdue) {
			s.cfg.Log.Warn("cannot reach a replica; the others scrape its nodes", "pod", p.member.Name, "address", p.member.Address, "err", err)
			logged = true
		}
		if !retry.Sleep(ctx, s.heartbeat) {
			return
		}
	}
}

func (s *Set) receive(ctx context.Context, p *peer) error {
	socket, err := (&net.Dialer{Timeout: s.peerTimeout}).DialContext(ctx, "tcp", p.member.Address)
	if err != nil {
		return err
	}
	closeSocket := closeWith(ctx, socket)
	defer closeSocket()
	isPeer := func(got id) bool { return got == p.id }
	conn := tls.Client(socket, s.identity.tlsConfig(isPeer))
	decoder := gob.NewDecoder(conn)
	for {
		if err := socket.SetDeadline(time.Now().Add(s.peerTimeout)); err != nil {
			return err
		}
		var b batch
		if err := decoder.Decode(&b); err != nil {
			return err
		}
		b.localize(time.Now(), p.member.Name, s.cfg.Name)
		b.mergeInto(s.cfg.Store)
		if s.setAlive(p, true) {
			s.cfg.Log.Info("sharing nodes with a replica", "pod", p.member.Name, "address", p.member.Address)
		}
	}
}

// localize converts a batch from the sender's point of view to the receiver's. Times retain their
// age, so the two clocks need not agree.
func (b *batch) localize(now time.Time, sender, receiver string) {
	convert := func(t *time.Time) {
		if !t.IsZero() {
			*t = now.Add(-max(b.Sent.Sub(*t), 0))
		}
	}
	convert(&b.Demanded)
	for i := range b.Records {
		r := &b.Records[i]
		// An empty Replica means the replica that stores the record.
		switch r.Status.Replica {
		case "":
			r.Status.Replica = sender
		case receiver:
			r.Status.Replica = ""
		}
		convert(&r.Status.LastScrape)
		convert(&r.Status.LastSuccess)
		convert(&r.OwnerSampled)
		if r.Snapshot != nil {
			convert(&r.Snapshot.Received)
			convert(&r.Snapshot.ClockSet)
			convert(&r.Snapshot.Detailed)
		}
		if r.Disk != nil {
			convert(&r.Disk.Received)
		}
	}
}
