package clusterdns

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/handover"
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
	// stableAfter is how long a server must run to reset the restart backoff.
	stableAfter = time.Minute
	// maxLogSize is the size in bytes above which the log is emptied at a start.
	maxLogSize = 1 << 20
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
	// OnListen receives the server's address each time one is adopted or started.
	OnListen func(netip.AddrPort)
	// Report receives the reason why the server is down, and nil once it runs.
	Report func(error)
	Log    *slog.Logger
}

// A Supervisor keeps the name server running.
type Supervisor struct {
	cfg       SupervisorConfig
	attempted chan struct{}
	port      uint16 // of the last server, which the next one prefers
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
	for failures := 0; ; {
		began := time.Now()
		p, err := s.ensure(ctx)
		attempted()
		if err == nil {
			s.cfg.Report(nil)
			err = errors.Join(s.watch(ctx, p), p.close())
		}
		if ctx.Err() != nil {
			return nil
		}
		if time.Since(began) > stableAfter {
			failures = 0
		}
		failures++
		delay := retry.Backoff(failures, 100*time.Millisecond, 30*time.Second)
		s.cfg.Log.Warn("DNS server is down; restarting it", "err", err, "backoff", delay)
		s.cfg.Report(err)
		if !retry.Sleep(ctx, delay) {
			return nil
		}
	}
}

// args returns the arguments that belong to the revision.
func (s *Supervisor) args() []string {
	return []string{"-dir", s.cfg.Dir, "-pod-subnet", s.cfg.PodSubnet.String(), "-service-range", s.cfg.ServiceRange.String(), "-resolv-conf", s.cfg.ResolvConf}
}

// revision returns a digest of the binary and its arguments.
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

// ensure adopts the running server if its revision is current, and otherwise
// starts one, which takes over from the running one.
func (s *Supervisor) ensure(ctx context.Context) (*process, error) {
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
			defer func() { _ = previous.close() }()
		}
		if err := s.start(ctx, revision); err != nil {
			if previous != nil {
				s.cfg.OnListen(info.Address) // an outdated server is better than none
			}
			return nil, fmt.Errorf("start %s: %w", BinaryName, err)
		}
		if p, info, err = probe(ctx, s.cfg.Dir); err != nil {
			return nil, err
		}
		s.cfg.Log.Info("started the DNS server", "pid", p.pid, "address", info.Address)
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
	log := s.openLog()
	defer log.Close()
	ready, stdout, err := os.Pipe()
	if err != nil {
		return err
	}
	defer ready.Close()
	argv := append([]string{s.cfg.Binary, "-address", netip.AddrPortFrom(s.cfg.Address, s.port).String(), "-revision", revision}, s.args()...)
	child, err := os.StartProcess(s.cfg.Binary, argv, &os.ProcAttr{
		Dir: "/", Env: []string{}, Files: []*os.File{nil, stdout, log}, Sys: &syscall.SysProcAttr{Setsid: true},
	})
	_ = stdout.Close()
	if err != nil {
		return err
	}
	defer func() { _ = child.Release() }()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = ready.SetReadDeadline(time.Now()) })()
	// The server closes its standard output when it listens, or by exiting.
	_, err = io.Copy(io.Discard, ready)
	if err == nil && s.listens(context.WithoutCancel(ctx), child.Pid) {
		return nil
	}
	_ = child.Kill()
	state, errWait := child.Wait()
	return errors.Join(fmt.Errorf("%v: %s", state, lastLine(s.cfg.LogFile)), err, errWait)
}

// listens reports whether the control socket belongs to the process pid.
func (s *Supervisor) listens(ctx context.Context, pid int) bool {
	client, err := handover.Dial(ctx, s.cfg.Dir)
	return err == nil && client.Close() == nil && client.PID == pid
}

// openLog returns nil, which discards the output, if the log cannot be opened: a
// full disk must not keep the server from starting.
func (s *Supervisor) openLog() *os.File {
	flags := os.O_CREATE | os.O_WRONLY | os.O_APPEND
	if info, err := os.Stat(s.cfg.LogFile); err == nil && info.Size() > maxLogSize {
		flags |= os.O_TRUNC
	}
	log, err := os.OpenFile(s.cfg.LogFile, flags, 0o640)
	if err != nil {
		s.cfg.Log.Warn("cannot open the DNS server's log", "err", err)
	}
	return log
}

func lastLine(path string) []byte {
	data, _ := os.ReadFile(path) // only adds detail to an error
	data = bytes.TrimSpace(data)
	return data[bytes.LastIndexByte(data, '\n')+1:]
}

// watch returns when the server exits or hangs, or when ctx is done.
func (s *Supervisor) watch(ctx context.Context, p *process) error {
	for !p.wait(ctx, probeInterval) {
		if err := ctx.Err(); err != nil {
			return err
		}
		current, _, err := probe(ctx, s.cfg.Dir)
		if err != nil {
			return err
		}
		if err := current.close(); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s exited (see %s)", BinaryName, s.cfg.LogFile)
}

// probe returns the running server. It kills a server that does not respond.
func probe(ctx context.Context, dir string) (*process, handover.Info, error) {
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
		err = errors.Join(err, p.stop(ctx, syscall.SIGKILL))
	}
	return nil, handover.Info{}, errors.Join(err, p.close())
}

// Stop stops the server whose directory is dir, if one runs, and removes dir. It
// must not overlap with a Supervisor's Run.
func Stop(ctx context.Context, dir string) error {
	if err := stopServer(ctx, dir); err != nil && !errors.Is(err, handover.ErrNotRunning) {
		return fmt.Errorf("stop %s: %w", BinaryName, err)
	}
	return os.RemoveAll(dir)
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
	if err = p.stop(ctx, syscall.SIGTERM); err != nil {
		err = p.stop(ctx, syscall.SIGKILL)
	}
	return errors.Join(err, p.close())
}
