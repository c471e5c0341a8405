package clusterdns

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
)

// BinaryName is the name of the server's binary in the runtime directory.
const BinaryName = "holdfast-dns"

const (
	// probeInterval is how often a running server is checked for a hang.
	probeInterval = 15 * time.Second
	// startTimeout allows for a slow disk and for a handover that times out.
	startTimeout = 30 * time.Second
	// stopTimeout is how long a server may drain before it is killed.
	stopTimeout = 10 * time.Second
	// firstBackoff is short, because pods cannot resolve names meanwhile.
	firstBackoff = 100 * time.Millisecond
)

// SupervisorConfig configures a Supervisor. All fields are required.
type SupervisorConfig struct {
	// Binary is the path of holdfast-dns.
	Binary string
	// Dir is the server's directory, below /run.
	Dir string
	// LogFile receives the server's standard error.
	LogFile string
	// Address is the node's address in PodSubnet.
	Address                 netip.Addr
	PodSubnet, ServiceRange netip.Prefix
	// ResolvConf is the path of the file that lists the upstream resolvers.
	ResolvConf string
	// OnListen receives the server's address each time a server is adopted or started.
	OnListen func(netip.AddrPort)
	// OnStats receives the running server's stats at each probe.
	OnStats func(handover.Stats)
	// Report receives the reason why the server is down, and nil once it runs.
	Report func(error)
	Log    *slog.Logger
}

// A Supervisor keeps the name server running.
type Supervisor struct {
	cfg       SupervisorConfig
	attempted chan struct{}
	// port is the port of the last server. The next server prefers the same port.
	port uint16
}

// NewSupervisor returns a Supervisor that has started nothing yet.
func NewSupervisor(cfg SupervisorConfig) *Supervisor {
	return &Supervisor{cfg: cfg, attempted: make(chan struct{})}
}

// Attempted is closed once the first attempt to adopt or start the server is over.
func (s *Supervisor) Attempted() <-chan struct{} { return s.attempted }

// Run supervises the server until ctx is done, and leaves it running. It returns
// an error only if the binary cannot be read.
func (s *Supervisor) Run(ctx context.Context) error {
	attempted := sync.OnceFunc(func() { close(s.attempted) })
	if _, err := s.revision(); err != nil {
		return fmt.Errorf("%w (install the runtime directory that belongs to this version of Holdfast)", err)
	}

	return daemon.Supervisor{
		Name:    BinaryName,
		LogFile: s.cfg.LogFile,
		Backoff: firstBackoff,
		Ensure: func(ctx context.Context) (*daemon.Process, error) {
			defer attempted()
			return s.ensure(ctx)
		},
		Monitor: s.monitor,
		Failed: func(err error) error {
			s.cfg.Report(err)
			return nil
		},
		Log: s.cfg.Log,
	}.Run(ctx)
}

// args returns the server's arguments that are part of its revision. A change of any of them replaces the server.
func (s *Supervisor) args() []string {
	return []string{"-dir", s.cfg.Dir, "-pod-subnet", s.cfg.PodSubnet.String(), "-service-range", s.cfg.ServiceRange.String(), "-resolv-conf", s.cfg.ResolvConf}
}

// revision returns a digest of the binary and its arguments. A running server with another revision is outdated.
func (s *Supervisor) revision() (string, error) {
	binary, err := os.Open(s.cfg.Binary)
	if err != nil {
		return "", err
	}
	defer binary.Close()
	digest := sha256.New()
	if _, err := io.Copy(digest, binary); err != nil {
		return "", err
	}
	fmt.Fprintf(digest, "%q", s.args())
	return hex.EncodeToString(digest.Sum(nil)[:8]), nil
}

// ensure adopts the running server if its revision is current. Otherwise it
// starts a new server, which takes over the sockets of the running server.
func (s *Supervisor) ensure(ctx context.Context) (*daemon.Process, error) {
	revision, err := s.revision()
	if err != nil {
		return nil, err
	}

	p, info, err := probe(ctx, s.cfg.Dir)
	if err != nil && !errors.Is(err, handover.ErrNotRunning) {
		return nil, err
	}
	if p == nil || info.Revision != revision {
		previous := p
		if previous != nil {
			s.port = info.Address.Port()
			defer previous.Close()
		}
		if err := s.start(ctx, revision); err != nil {
			if previous != nil {
				s.cfg.OnListen(info.Address) // an outdated server is better than none
			}
			return nil, fmt.Errorf("start %s: %w", BinaryName, err)
		}
		p, info, err = probe(ctx, s.cfg.Dir)
		if err != nil {
			return nil, err
		}
		s.cfg.Log.Info("started the DNS server", "pid", p.PID, "address", info.Address)
	}

	s.port = info.Address.Port()
	s.cfg.OnListen(info.Address)
	return p, nil
}

// start starts the server in a session of its own and waits until it listens.
func (s *Supervisor) start(ctx context.Context, revision string) error {
	if err := createDir(s.cfg.Dir); err != nil {
		return err
	}
	log, err := logfile.Open(s.cfg.LogFile)
	if err != nil { // a full disk must not prevent the server from starting
		s.cfg.Log.Warn("cannot open the DNS server's log; discarding its output", "err", err)
	}
	defer log.Close()
	ready, stdout, err := os.Pipe()
	if err != nil {
		return err
	}
	defer ready.Close()
	address := netip.AddrPortFrom(s.cfg.Address, s.port)
	argv := append([]string{s.cfg.Binary, "-address", address.String(), "-revision", revision}, s.args()...)
	child, err := daemon.Start(argv, nil, stdout, log)
	_ = stdout.Close()
	if err != nil {
		return err
	}
	defer child.Close()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = ready.SetReadDeadline(time.Now()) })()
	// The server closes its standard output when it listens, or by exiting.
	_, err = io.Copy(io.Discard, ready)
	if err == nil && s.listens(context.WithoutCancel(ctx), child.PID) {
		return nil
	}

	err = errors.Join(err, child.Kill(ctx))
	tail := logfile.Tail(s.cfg.LogFile)
	lastLine := tail[strings.LastIndexByte(tail, '\n')+1:]
	return errors.Join(fmt.Errorf("it did not begin to listen; the end of %s: %s", s.cfg.LogFile, lastLine), err)
}

// listens reports whether the control socket belongs to the process pid.
func (s *Supervisor) listens(ctx context.Context, pid int) bool {
	client, err := handover.Dial(ctx, s.cfg.Dir)
	if err != nil {
		return false
	}
	_ = client.Close() // nothing has been written
	return client.PID == pid
}

// monitor probes the server until ctx is done or a probe fails.
func (s *Supervisor) monitor(ctx context.Context, _ *daemon.Process) error {
	s.cfg.Report(nil)
	for retry.Sleep(ctx, probeInterval) {
		p, info, err := probe(ctx, s.cfg.Dir)
		switch {
		case err == nil:
			p.Close()
			s.cfg.OnStats(info.Stats)
		case ctx.Err() == nil:
			return err
		}
	}
	return nil
}

// probe returns the running server. It kills a server that does not respond.
func probe(ctx context.Context, dir string) (*daemon.Process, handover.Info, error) {
	client, err := handover.Dial(ctx, dir)
	if err != nil {
		return nil, handover.Info{}, err
	}
	defer func() { _ = client.Close() }()
	p, err := openProcess(client.PID)
	if err != nil {
		return nil, handover.Info{}, err
	}

	info, err := client.Info(ctx)
	if err == nil {
		return p, info, nil
	}
	if ctx.Err() == nil {
		err = errors.Join(err, p.Kill(ctx))
	}
	p.Close()
	return nil, handover.Info{}, err
}

// Stop stops the server whose directory is dir, if one runs, and removes dir. It
// must not overlap with a Supervisor's Run.
func Stop(ctx context.Context, dir string) error {
	if err := stopServer(ctx, dir); err != nil && !errors.Is(err, handover.ErrNotRunning) {
		return fmt.Errorf("stop %s: %w", BinaryName, err)
	}
	return filetree.Remove(dir)
}

func stopServer(ctx context.Context, dir string) error {
	client, err := handover.Dial(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	p, err := openProcess(client.PID)
	if err != nil {
		return err
	}
	defer p.Close()
	return p.Stop(ctx, stopTimeout)
}

func openProcess(pid int) (*daemon.Process, error) {
	p, err := daemon.Open(pid)
	if errors.Is(err, syscall.ESRCH) {
		return nil, handover.ErrNotRunning
	}
	return p, err
}
