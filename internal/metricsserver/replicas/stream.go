package replicas

import (
	"context"
	"crypto/tls"
	"encoding/gob"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// maxFollowers limits the connections that are served, handshakes of strangers included.
	maxFollowers = 64
	// batchRecords limits a batch, and with it the buffers at both ends.
	batchRecords = 64
)

// A batch is one message of the stream, in gob. An empty one is a heartbeat.
type batch struct {
	Sent    time.Time // by the clock of the times in Records
	Records []store.Record
}

// serve streams to every replica that connects, until ctx is done.
func (s *Set) serve(ctx context.Context, listener net.Listener) {
	var streams sync.WaitGroup
	defer streams.Wait()
	streams.Go(func() {
		<-ctx.Done()
		_ = listener.Close() // only to end Accept
	})
	config, room := s.identity.tlsConfig(s.isMember), semaphore.NewWeighted(maxFollowers)
	for room.Acquire(ctx, 1) == nil {
		socket, err := listener.Accept()
		if err != nil {
			room.Release(1)
			retry.Sleep(ctx, s.beat)
			continue
		}
		streams.Go(func() {
			defer room.Release(1)
			defer closeWith(ctx, socket)()
			err := s.send(ctx, tls.Server(socket, config))
			s.cfg.Log.Debug("a stream to a replica ended", "address", socket.RemoteAddr(), "err", err)
		})
	}
}

// closeWith closes socket when ctx is done, or when the function returned is called.
func closeWith(ctx context.Context, socket net.Conn) func() {
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	return func() {
		stop()
		socket.Close()
	}
}

// send writes all that this replica knows, and then what it scrapes.
func (s *Set) send(ctx context.Context, conn *tls.Conn) error {
	handshake, cancel := context.WithTimeout(ctx, s.silence)
	defer cancel()
	if err := conn.HandshakeContext(handshake); err != nil {
		return err
	}
	follower, encoder := idOf(conn.ConnectionState().PeerCertificates[0]), gob.NewEncoder(conn)
	records, version := s.cfg.Store.Since(0)
	for s.isMember(follower) {
		n := min(len(records), batchRecords)
		if err := conn.SetDeadline(time.Now().Add(s.silence)); err != nil {
			return err
		}
		if err := encoder.Encode(batch{time.Now(), records[:n]}); err != nil {
			return err
		}
		if records = records[n:]; len(records) > 0 {
			continue
		}
		if !retry.Sleep(ctx, s.beat) {
			break
		}
		records, version = s.cfg.Store.Since(version)
	}
	return nil
}

// follow receives a peer's stream, and reconnects, until ctx is done.
func (s *Set) follow(ctx context.Context, p *peer) {
	// The peer refuses us until it has read the Lease, so the first failures mean nothing.
	for found, logged := time.Now(), false; ; {
		err := s.receive(ctx, p)
		lost := s.setAlive(p, false)
		if ctx.Err() == nil && (lost || !logged && time.Since(found) > s.cfg.Resolution) {
			s.cfg.Log.Warn("a replica cannot be reached; the others scrape its nodes", "pod", p.member.Name, "address", p.member.Address, "err", err)
			logged = true
		}
		if !retry.Sleep(ctx, s.beat) {
			return
		}
	}
}

func (s *Set) receive(ctx context.Context, p *peer) error {
	socket, err := (&net.Dialer{Timeout: s.silence}).DialContext(ctx, "tcp", p.member.Address)
	if err != nil {
		return err
	}
	defer closeWith(ctx, socket)()
	decoder := gob.NewDecoder(tls.Client(socket, s.identity.tlsConfig(func(got id) bool { return got == p.id })))
	for {
		if err := socket.SetDeadline(time.Now().Add(s.silence)); err != nil {
			return err
		}
		var b batch
		if err := decoder.Decode(&b); err != nil {
			return err
		}
		b.localize(time.Now(), p.member.Name, s.cfg.Name)
		for _, r := range b.Records {
			s.cfg.Store.Merge(r)
		}
		if s.setAlive(p, true) {
			s.cfg.Log.Info("sharing nodes with a replica", "pod", p.member.Name, "address", p.member.Address)
		}
	}
}

// localize rewrites a batch from the sender's point of view to the receiver's. Times keep
// their age, so the clocks of the two need not agree.
func (b *batch) localize(now time.Time, sender, receiver string) {
	convert := func(t *time.Time) {
		if !t.IsZero() {
			*t = now.Add(-max(b.Sent.Sub(*t), 0))
		}
	}
	for i := range b.Records {
		r := &b.Records[i]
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
		}
		if r.Disk != nil {
			convert(&r.Disk.Received)
		}
	}
}
