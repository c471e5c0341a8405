// Package nameserver is the cluster DNS server, the body of holdfast-dns.
//
// It answers for the cluster domain from the zone file that the agent writes, and
// forwards other names, through a small cache, to the resolvers of a forward zone
// or those in the host's resolv.conf. It checks both files for changes when a query
// needs them, so it has no connection to the agent and keeps working without one.
// To stay small it imports no Kubernetes package.
//
// Serve runs one goroutine per socket, and one per UDP query and TCP connection
// up to fixed limits.
package nameserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
)

// ownerCheckInterval is how often the server checks that the control socket is
// still its own.
const ownerCheckInterval = 5 * time.Second

// Config configures a Server. All fields are required.
type Config struct {
	// Dir contains the zone file and the control socket.
	Dir string
	// Address is the node's address on the pod network. Its port is a preference:
	// if it is 0 or in use, the server picks a free one.
	Address netip.AddrPort
	// PodSubnet contains the only clients that get answers.
	PodSubnet netip.Prefix
	// ServiceRange contains the cluster IPs. Reverse lookups in it and in PodSubnet
	// are not forwarded.
	ServiceRange netip.Prefix
	// ResolvConf is the path of the file that lists the upstream resolvers.
	ResolvConf string
	// Revision is reported on the control socket.
	Revision string
	Log      *slog.Logger
}

// A Server owns the sockets of a name server.
type Server struct {
	cfg     Config
	dir     *os.Root
	udp     *net.UDPConn
	tcp     *net.TCPListener
	control *net.UnixListener
	// controlInfo identifies the control socket's file, so that the server notices when the file is replaced.
	controlInfo os.FileInfo
	resolver    *resolver
}

// Listen opens the server's sockets. If a server already runs in cfg.Dir, Listen
// takes over its sockets and signals it to exit; queries queue in the sockets
// until Serve is called. Serve needs no privileges.
func Listen(ctx context.Context, cfg Config) (*Server, error) {
	dir, err := os.OpenRoot(cfg.Dir)
	if err != nil {
		return nil, err
	}

	s := &Server{cfg: cfg, dir: dir, resolver: newResolver(cfg, dir)}
	previous, err := s.inherit(ctx)
	if err == nil && s.udp == nil {
		err = s.bind(ctx)
	}
	if err == nil {
		err = s.listenControl()
	}
	if err != nil {
		s.close()
		return nil, err
	}

	if previous != nil {
		_ = previous.Signal(syscall.SIGTERM) // it also exits once it sees the new control socket
		_ = previous.Release()
	}
	return s, nil
}

// inherit returns the running server, if any, and takes its sockets if they are
// bound to the configured address.
func (s *Server) inherit(ctx context.Context) (*os.Process, error) {
	client, err := handover.Dial(ctx, s.cfg.Dir)
	if errors.Is(err, handover.ErrNotRunning) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	previous, err := os.FindProcess(client.PID)
	if err != nil {
		return nil, err
	}

	s.udp, s.tcp, err = client.Sockets(ctx)
	if err != nil {
		return nil, err
	}
	if s.Address().Addr() != s.cfg.Address.Addr() {
		err = errors.Join(s.udp.Close(), s.tcp.Close())
		s.udp = nil
		s.tcp = nil
	}
	return previous, err
}

// bind opens a UDP and a TCP socket with the same port. IP_FREEBIND lets the
// server start before the bridge has its address.
func (s *Server) bind(ctx context.Context) (err error) {
	cfg := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		errControl := raw.Control(func(fd uintptr) {
			err = syscall.SetsockoptInt(int(fd), syscall.SOL_IP, syscall.IP_FREEBIND, 1)
		})
		return errors.Join(err, errControl)
	}}
	const attempts = 20
	address := s.cfg.Address
	for range attempts {
		err = s.bindAt(ctx, cfg, address)
		if !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
		address = netip.AddrPortFrom(address.Addr(), 0)
	}
	return err
}

// bindAt opens the UDP socket at an address, and the TCP socket with the same port.
func (s *Server) bindAt(ctx context.Context, cfg net.ListenConfig, address netip.AddrPort) error {
	udp, err := cfg.ListenPacket(ctx, "udp4", address.String())
	if err != nil {
		return err
	}
	tcp, err := cfg.Listen(ctx, "tcp4", udp.LocalAddr().String())
	if err != nil {
		_ = udp.Close()
		return err
	}
	s.udp = udp.(*net.UDPConn)
	s.tcp = tcp.(*net.TCPListener)
	return nil
}

// listenControl replaces the control socket atomically, so that a client always
// finds a server.
func (s *Server) listenControl() (err error) {
	const next = handover.SocketName + ".new"
	if err := s.dir.Remove(next); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	s.control, err = net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(s.cfg.Dir, next)})
	if err != nil {
		return err
	}
	s.control.SetUnlinkOnClose(false)
	if err := s.dir.Chmod(next, 0o600); err != nil {
		return err
	}
	s.controlInfo, err = s.dir.Stat(next)
	if err != nil {
		return err
	}
	return s.dir.Rename(next, handover.SocketName)
}

// Address returns the address of the UDP and TCP sockets.
func (s *Server) Address() netip.AddrPort {
	a := s.udp.LocalAddr().(*net.UDPAddr).AddrPort()
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// Serve answers queries until ctx is done or the control socket is removed or
// replaced. It then finishes the queries in flight and closes the sockets.
func (s *Server) Serve(ctx context.Context) error {
	defer s.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loops := []func(context.Context) error{s.serveUDP, s.serveTCP, s.serveControl, s.watchOwnership}
	errs := make([]error, len(loops))
	var wg sync.WaitGroup
	for i, loop := range loops {
		wg.Go(func() {
			defer cancel()
			if err := loop(ctx); ctx.Err() == nil {
				errs[i] = err
			}
		})
	}

	<-ctx.Done()
	// Deadlines end the loops and leave the UDP socket open for pending responses.
	now := time.Now()
	errUDP := s.udp.SetReadDeadline(now)
	errTCP := s.tcp.SetDeadline(now)
	errControl := s.control.Close()
	wg.Wait()

	errs = append(errs, errUDP, errTCP, errControl)
	return errors.Join(errs...)
}

func (s *Server) close() {
	if s.udp != nil {
		_ = s.udp.Close()
		_ = s.tcp.Close()
	}
	if s.control != nil {
		_ = s.control.Close()
	}
	_ = s.dir.Close()
}

func (s *Server) serveControl(context.Context) error {
	for {
		conn, err := s.control.AcceptUnix()
		if err != nil {
			return fmt.Errorf("control socket: %w", err)
		}
		info := handover.Info{Address: s.Address(), Revision: s.cfg.Revision, Stats: s.resolver.monitor.stats()}
		// A client that only needs the PID hangs up without reading.
		_ = handover.Send(conn, info, s.udp, s.tcp)
		_ = conn.Close()
	}
}

// watchOwnership returns when the control socket no longer leads to this server.
// Nothing could find the server to stop it after that. To spare an idle server a second timer, it
// also rechecks the upstream resolvers during an outage.
func (s *Server) watchOwnership(ctx context.Context) error {
	tick := time.NewTicker(ownerCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		current, err := s.dir.Stat(handover.SocketName)
		isReplaced := err == nil && !os.SameFile(current, s.controlInfo)
		if errors.Is(err, os.ErrNotExist) || isReplaced {
			s.cfg.Log.Info("control socket was removed or replaced; exiting")
			return nil
		}
		s.resolver.recheck(ctx)
	}
}
