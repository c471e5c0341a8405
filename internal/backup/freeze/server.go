// Package freeze lets a command deny the pods of a running node access to a claim, for exactly as long as
// its connection to the agent is open. The kernel closes the connection of a command that is killed, so no
// pod stays frozen. The command copies the data; the agent only freezes the pods.
//
// The protocol is JSON on a unix socket. The command sends a request, the agent grants it, the command
// closes its sending side, and the agent confirms that no pod had access until then. The agent may send an
// error in place of either response. In between, the command sends a newline whenever it has made
// progress. The agent thaws the pods if the command has made no progress for a minute.
//
// A Server runs two goroutines for each connection.
package freeze

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	// stallTimeout is how long pods stay frozen for a command that makes no progress.
	stallTimeout = time.Minute
	// briefFreeze is how long pods may be frozen before that is reported. Every scheduled backup freezes them for a moment.
	briefFreeze = 5 * time.Second
	// refreshTimeout bounds the wait for a provisioner that has not started, or is blocked.
	refreshTimeout = 10 * time.Second
)

var errStalled = fmt.Errorf("the pods were thawed, because the command made no progress for %v: check whatever reads its output, and run it again", stallTimeout)

// A request names the claims to protect, or a scratch directory to remove when the connection ends.
type request struct {
	freezer.Request
	Scratch string `json:"scratch,omitempty"`
}

type response struct {
	Pods  []Pod  `json:"pods,omitempty"`
	Error string `json:"error,omitempty"`
	InUse bool   `json:"inUse,omitempty"` // the error is freezer.ErrInUse
}

// A Pod is a pod that the agent has frozen.
type Pod struct {
	Name string    `json:"name"`
	UID  types.UID `json:"uid"`
}

func socket(in *instance.Instance) string { return in.Run("hold.sock") }

// ServerConfig configures a Server. All fields are required.
type ServerConfig struct {
	Instance *instance.Instance
	Freezer  *freezer.Freezer
	// Ready is closed once the freezer knows all pods.
	Ready <-chan struct{}
	// Sweep cleans up after the commands that a reboot has interrupted.
	Sweep func() error
	// Refresh returns once the provisioner has seen the volumes that a command has replaced.
	Refresh func(context.Context) error
	Log     *slog.Logger
}

// A Server is the agent's side of the protocol. Its methods are safe for concurrent use.
type Server struct {
	cfg ServerConfig

	mu      sync.Mutex            // guards the field below
	freezes map[string]frozenPods // by claim
}

// frozenPods are the pods that one request has frozen.
type frozenPods struct {
	pods  []string
	since time.Time
}

// NewServer returns a server that does not listen yet.
func NewServer(cfg ServerConfig) *Server { return &Server{cfg: cfg, freezes: map[string]frozenPods{}} }

// Problems reports the pods that have been frozen for more than a moment.
func (s *Server) Problems() (problems []health.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim, f := range s.freezes {
		if time.Since(f.since) < briefFreeze {
			continue
		}
		namespace, name, _ := strings.Cut(claim, "/")
		p := health.Problem{
			Code:     health.ClaimFrozen,
			Severity: health.Warning,
			Object:   health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name},
			Message:  "a backup or an export is reading it, and these pods are frozen until then: " + strings.Join(f.pods, ", "),
			Hint:     "wait, or interrupt that command, which thaws them and changes no data",
			Since:    f.since,
		}
		if namespace == "" { // It is the path of a host directory.
			p.Object = health.Object{Kind: "Host"}
			p.Field = claim
		}
		problems = append(problems, p)
	}
	return problems
}

// trackFreeze reports a freeze until end is called.
func (s *Server) trackFreeze(claim string, pods []Pod) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freezes[claim] = frozenPods{pods: podNames(pods), since: time.Now()}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.freezes, claim)
	}
}

// Run thaws the pods that a killed agent left frozen, and then serves until ctx is done. Its
// failures affect only backups, so it logs them and retries.
func (s *Server) Run(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		err := s.cfg.Freezer.Recover(ctx)
		if err == nil {
			err = s.listenAndServe(ctx)
		}
		if ctx.Err() == nil && attempt == quietAttempts {
			s.cfg.Log.Warn("cannot serve backups of volumes; will retry", "err", err)
		}
		retry.Sleep(ctx, retry.Backoff(attempt, 100*time.Millisecond, 10*time.Second))
	}
	return nil
}

// quietAttempts is the number of attempts that may fail before Run logs a warning. They outlast the start
// of the container runtime, without which the cgroup driver is unknown.
const quietAttempts = 10

func (s *Server) listenAndServe(ctx context.Context) error {
	path := socket(s.cfg.Instance)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return err
	}
	closeListener := func() { _ = listener.Close() } // nothing is buffered
	defer closeListener()
	stop := context.AfterFunc(ctx, closeListener)
	defer stop()
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	select {
	case <-s.cfg.Ready:
	case <-ctx.Done():
		return nil
	}
	if err := s.cfg.Sweep(); err != nil {
		s.cfg.Log.Warn("cannot clean up after an interrupted backup or restore", "err", err)
	}

	var handlers sync.WaitGroup
	defer handlers.Wait()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		handlers.Go(func() { s.serve(ctx, conn.(*net.UnixConn)) })
	}
}

func (s *Server) serve(ctx context.Context, conn *net.UnixConn) {
	if !isPrivileged(conn) {
		_ = conn.Close() // nothing was written
		return
	}
	s.handle(ctx, conn)
}

// A command is the other end of a connection.
type command struct {
	conn net.Conn
	// progress is notified whenever the command reports progress.
	progress notify.Signal
	closed   chan struct{} // closed by watch when the command has ended its request
}

// watch reads the connection until it ends in any way.
func (c *command) watch() {
	defer close(c.closed)
	buf := make([]byte, 64)
	for {
		if _, err := c.conn.Read(buf); err != nil {
			return
		}
		c.progress.Notify()
	}
}

func (c *command) send(r response) {
	_ = json.NewEncoder(c.conn).Encode(r) // it fails only if the command is gone
}

// wait returns once the command has ended its request, or ctx is done.
func (c *command) wait(ctx context.Context) {
	select {
	case <-c.closed:
	case <-ctx.Done():
	}
}

// waitWhileBusy is wait, but returns errStalled if the command stops making progress.
func (c *command) waitWhileBusy(ctx context.Context) error {
	for {
		select {
		case <-c.progress:
		case <-time.After(stallTimeout):
			return errStalled
		case <-c.closed:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// handle serves one request, and closes its connection.
func (s *Server) handle(ctx context.Context, conn net.Conn) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer conn.Close() // the command notices a lost response
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })
	defer stop()

	var r request
	if json.NewDecoder(conn).Decode(&r) != nil {
		return
	}
	c := &command{conn: conn, progress: notify.NewSignal(), closed: make(chan struct{})}
	watcher.Go(c.watch)

	var err error
	if r.Scratch == "" {
		err = s.protect(ctx, c, r.Request)
	} else {
		err = removeAfterwards(ctx, c, r.Scratch)
	}
	switch {
	case ctx.Err() != nil:
		c.send(response{Error: "the agent is stopping: run the command again once the node is ready"})
	case err != nil:
		c.send(response{Error: err.Error(), InUse: errors.Is(err, freezer.ErrInUse)})
	default:
		c.send(response{})
	}
}

// protect denies pods access to claims for as long as a command needs the claims.
func (s *Server) protect(ctx context.Context, c *command, r freezer.Request) error {
	var errStall error
	err := s.cfg.Freezer.WithLock(ctx, r, func(ctx context.Context, frozen []*v1.Pod) {
		var granted response
		for _, pod := range frozen {
			granted.Pods = append(granted.Pods, Pod{Name: pod.Name, UID: pod.UID})
		}
		if len(frozen) > 0 {
			endTracking := s.trackFreeze(r.Claim, granted.Pods)
			defer endTracking()
			c.send(granted)
			errStall = c.waitWhileBusy(ctx)
			return
		}
		// No pod is frozen, so the command may take as long as it needs.
		c.send(granted)
		c.wait(ctx)
		if r.Exclusive {
			s.refresh(ctx)
		}
	})
	return errors.Join(errStall, err)
}

// refresh makes the provisioner see what a command has done to volumes, before their pods start.
func (s *Server) refresh(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_ = s.cfg.Refresh(ctx) // the provisioner's next sync has the same effect
}

// removeAfterwards removes a scratch directory once its command has ended.
func removeAfterwards(ctx context.Context, c *command, dir string) error {
	c.send(response{}) // This grants the request.
	c.wait(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return claimdata.RemoveScratch(dir)
}

// isPrivileged reports whether the peer has this process's user ID. Another user could have
// connected before the socket's mode was set.
func isPrivileged(conn *net.UnixConn) (ok bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		ok = err == nil && int(peer.Uid) == os.Geteuid()
	})
	return ok && err == nil
}
