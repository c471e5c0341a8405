package nameserver

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fairshare"
)

const (
	// maxForwards and maxConnections bound the server's memory. Queries for
	// cluster names do not count against maxForwards, so they are answered even
	// while the upstream resolvers are unreachable. Both are the limits of a single client; see [fairshare.Pool].
	maxForwards    = 128
	maxConnections = 64
	// idleTimeout is how long a TCP client may take to send a query.
	idleTimeout = 5 * time.Second
	// udpSize is the largest UDP message that the server reads or writes.
	udpSize = 4096
)

// serveUDP answers from the zone inline, and starts a goroutine only for a query
// that needs an upstream resolver.
func (s *Server) serveUDP(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	inFlight := context.WithoutCancel(ctx)
	slots := fairshare.New[netip.Addr](maxForwards)
	buf := make([]byte, udpSize)
	for {
		n, client, err := s.udp.ReadFromUDPAddrPort(buf)
		if err != nil {
			return fmt.Errorf("UDP socket: %w", err)
		}
		e := s.resolver.begin(bytes.Clone(buf[:n]), client.Addr(), "udp")
		if e == nil {
			continue
		}
		if e.pending == nil {
			s.respondUDP(e, client)
			continue
		}
		if !slots.Acquire(client.Addr()) {
			e.fail()
			s.respondUDP(e, client)
			continue
		}
		wg.Go(func() {
			defer slots.Release(client.Addr())
			s.resolver.finish(inFlight, e)
			s.respondUDP(e, client)
		})
	}
}

func (s *Server) respondUDP(e *exchange, client netip.AddrPort) {
	if data, err := s.resolver.pack(e); err == nil {
		_, _ = s.udp.WriteToUDPAddrPort(data, client) // the client retries
	}
}

// serveTCP closes a connection for which there is no slot. In the listener's queue, that connection would delay
// those of other clients.
func (s *Server) serveTCP(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := fairshare.New[netip.Addr](maxConnections)
	for {
		conn, err := s.tcp.Accept()
		if err != nil {
			return fmt.Errorf("TCP socket: %w", err)
		}
		client := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		if !s.cfg.PodSubnet.Contains(client) || !slots.Acquire(client) {
			_ = conn.Close() // nothing was written
			continue
		}
		wg.Go(func() {
			defer conn.Close()
			defer slots.Release(client)
			s.serveConn(ctx, conn, client)
		})
	}
}

// serveConn answers the queries of one connection. It answers the first even
// after ctx is done, because a client does not expect a new connection to close.
func (s *Server) serveConn(ctx context.Context, conn net.Conn, client netip.Addr) {
	for {
		if conn.SetReadDeadline(time.Now().Add(idleTimeout)) != nil {
			return
		}
		query, err := readFrame(conn)
		if err != nil {
			return
		}
		e := s.resolver.begin(query, client, "tcp")
		if e == nil {
			return
		}
		s.resolver.finish(context.WithoutCancel(ctx), e)
		response, err := s.resolver.pack(e)
		if err != nil {
			return
		}
		if err := conn.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
			return
		}
		if err := writeFrame(conn, response); err != nil {
			return
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// readFrame reads a message with the length prefix of RFC 1035, section 4.2.2.
func readFrame(r io.Reader) ([]byte, error) {
	var length [2]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	message := make([]byte, binary.BigEndian.Uint16(length[:]))
	_, err := io.ReadFull(r, message)
	return message, err
}

func writeFrame(w io.Writer, message []byte) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(message))), message...))
	return err
}
