// Package hold lets a command keep the pods of a running node away from a claim, for exactly as
// long as its connection to the agent is open. The kernel closes the connection of a command that
// is killed, so no pod stays frozen.
//
// The protocol is JSON on a unix socket. The command sends a request, the agent grants it, the
// command closes its sending side, and the agent confirms that the hold lasted until then. The
// agent may send an error in place of either response.
//
// A Server runs two goroutines for each connection.
package hold

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// ScratchPrefix starts the name of a directory, in a pool, with a temporary copy of a volume.
const ScratchPrefix = ".backup-"

// A request names a claim to hold, or a scratch directory to remove when the connection ends.
type request struct {
	freezer.Request
	Scratch string `json:"scratch,omitempty"`
}

type response struct {
	Pods  []Pod  `json:"pods,omitempty"`
	Error string `json:"error,omitempty"`
	InUse bool   `json:"inUse,omitempty"` // the error is freezer.ErrInUse
}

// A Pod is a pod that a hold has frozen.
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
	// Sweep removes the scratch directories of commands that a reboot has interrupted.
	Sweep func() error
	Log   *slog.Logger
}

// A Server is the agent's side.
type Server struct{ cfg ServerConfig }

// NewServer returns a server that does not listen yet.
func NewServer(cfg ServerConfig) *Server { return &Server{cfg} }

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

// quietAttempts covers the start of the container runtime, which knows the cgroup driver.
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
	defer context.AfterFunc(ctx, closeListener)()
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	select {
	case <-s.cfg.Ready:
	case <-ctx.Done():
		return nil
	}
	if err := s.cfg.Sweep(); err != nil {
		s.cfg.Log.Warn("cannot remove the temporary copy of a volume", "err", err)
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
	var reader sync.WaitGroup
	defer reader.Wait()
	defer func() { _ = conn.Close() }() // the command notices a lost response
	if !isPrivileged(conn) {
		return
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })()
	var r request
	if json.NewDecoder(conn).Decode(&r) != nil {
		return
	}
	closed := make(chan struct{})
	reader.Go(func() {
		defer close(closed)
		_, _ = io.Copy(io.Discard, conn) // any end of the connection ends the hold
	})
	send := func(r response) { _ = json.NewEncoder(conn).Encode(r) } // fails only if the command is gone
	grant := func(ctx context.Context, frozen []*v1.Pod) {
		var granted response
		for _, pod := range frozen {
			granted.Pods = append(granted.Pods, Pod{pod.Name, pod.UID})
		}
		send(granted)
		select {
		case <-closed:
		case <-ctx.Done():
		}
	}
	var err error
	if r.Scratch == "" {
		err = s.cfg.Freezer.Hold(ctx, r.Request, grant)
	} else if grant(ctx, nil); ctx.Err() == nil {
		err = removeScratch(r.Scratch)
	}
	switch {
	case ctx.Err() != nil:
		send(response{Error: "the agent is stopping: run the command again once the node is ready"})
	case err != nil:
		send(response{Error: err.Error(), InUse: errors.Is(err, freezer.ErrInUse)})
	default:
		send(response{})
	}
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

func removeScratch(dir string) error {
	if !strings.HasPrefix(filepath.Base(dir), ScratchPrefix) {
		return fmt.Errorf("%s is not a scratch directory", dir)
	}
	return os.RemoveAll(dir)
}
