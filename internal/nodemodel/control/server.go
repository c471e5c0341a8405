package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

// ServerConfig configures a Server.
type ServerConfig struct {
	Socket string // path of the unix socket; its directory is created with mode 0700

	// Report returns the node's current status. It is called concurrently.
	Report func(context.Context) Report

	// Downloads returns the images that are being pulled. It is called concurrently.
	Downloads func() Downloads
	// PruneDownloads serves the Client's method of that name. It is called concurrently.
	PruneDownloads func(ctx context.Context, dryRun bool) (bytes int64, err error)

	// Store writes a snapshot of the API's store. It is called concurrently.
	Store func(io.Writer) error

	// Disks serves the provisioner's requests (package controlsocket). It may be nil.
	Disks http.HandlerFunc

	// RestartPod restarts a pod. It is called concurrently.
	RestartPod func(ctx context.Context, namespace, name string) error

	// Rollback returns a file of the manifest directory to its last good version, and reports whether
	// another version was active. It is called concurrently.
	Rollback func(ctx context.Context, file string) (bool, error)

	// Applications returns the node's applications, or an error while the node starts. It may be nil.
	Applications func() (Applications, error)
	// StaticHostVolumes serves the Client's method of that name. It is called concurrently.
	StaticHostVolumes func() ([]hostvolume.Volume, error)
	// FetchRepository and ForgetRepository serve the Client's methods of the same names. They are called
	// concurrently.
	FetchRepository  func(ctx context.Context, confirm string) error
	ForgetRepository func(context.Context) error

	// ReplaceAdmin replaces the administrator's certificate. It is called concurrently.
	ReplaceAdmin func() error

	// ImagesLoaded receives the names of images that a command has imported. It is called concurrently.
	ImagesLoaded func(refs []string)

	// Down stops the pods and the node, calling step to report progress, and returns when both have
	// stopped. ctx has the client's deadline, if any. Calls of Down do not overlap, but calls of step may.
	Down func(ctx context.Context, step func(string)) error
}

// A Server serves one control socket.
type Server struct {
	cfg ServerConfig
	// stopToken contains a token unless a stop is in progress. It allows one stop at a time.
	stopToken chan struct{}
	// closing is closed when Run begins to shut down. It ends the requests that wait for a change.
	closing chan struct{}
}

// NewServer returns a server that does not listen yet.
func NewServer(cfg ServerConfig) *Server {
	s := &Server{cfg: cfg, stopToken: make(chan struct{}, 1), closing: make(chan struct{})}
	s.stopToken <- struct{}{}
	return s
}

// Run serves until ctx is done. It replaces a socket file left by an earlier process; the instance
// lock guarantees that the file is stale.
func (s *Server) Run(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(s.cfg.Socket), 0o700); err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	if err := os.Remove(s.cfg.Socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("control socket: %w", err)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", s.cfg.Socket)
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	if err := os.Chmod(s.cfg.Socket, 0o600); err != nil {
		return errors.Join(fmt.Errorf("control socket: %w", err), listener.Close())
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /report", s.report)
	mux.HandleFunc("GET /downloads", s.downloads)
	mux.HandleFunc("POST /downloads/prune", s.pruneDownloads)
	mux.HandleFunc("GET /store", s.store)
	mux.HandleFunc("GET /static-host-volumes", s.staticHostVolumes)
	mux.HandleFunc("POST /down", s.stop)
	mux.HandleFunc("POST /replace-admin", s.replaceAdmin)
	mux.HandleFunc("POST /images", s.imagesLoaded)
	mux.HandleFunc("POST /restart", s.restartPod)
	mux.HandleFunc("POST /rollback", s.rollback)
	mux.HandleFunc("POST /repository/fetch", s.fetchRepository)
	mux.HandleFunc("POST /repository/forget", s.forgetRepository)
	if s.cfg.Applications != nil {
		mux.HandleFunc("POST /applications/{verb}", s.applications)
	}
	if s.cfg.Disks != nil {
		mux.Handle("/entries", s.cfg.Disks)
		mux.Handle("/empty-classes", s.cfg.Disks)
		mux.Handle("/wipe", s.cfg.Disks)
		mux.Handle("/undelete", s.cfg.Disks)
		mux.Handle("/takeover", s.cfg.Disks)
	}

	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	select {
	case err = <-done:
		return err
	case <-ctx.Done():
	}
	close(s.closing)

	// Responses in flight may finish, because a response may be reporting a completed stop.
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	err = server.Shutdown(grace)
	if errServe := <-done; !errors.Is(errServe, http.ErrServerClosed) {
		err = errors.Join(err, errServe)
	}
	return err
}

func (s *Server) report(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.cfg.Report(r.Context())) // fails only if the client has disconnected
}

func (s *Server) restartPod(w http.ResponseWriter, r *http.Request) {
	respond(w, s.cfg.RestartPod(r.Context(), r.FormValue("namespace"), r.FormValue("name")))
}

// store sends a snapshot of the store. After a failure midway it aborts the connection, so that the
// client sees an error.
func (s *Server) store(w http.ResponseWriter, _ *http.Request) {
	out := &countingWriter{w: w}
	err := s.cfg.Store(out)
	switch {
	case err == nil:
	case out.n == 0: // The status has not been sent yet.
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		panic(http.ErrAbortHandler)
	}
}

// A countingWriter counts the bytes written to w.
type countingWriter struct {
	w io.Writer
	n int
}

func (c *countingWriter) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil // an empty write would commit the status 200
	}
	n, err := c.w.Write(p)
	c.n += n
	return n, err
}

// stop serves POST /down.
func (s *Server) stop(w http.ResponseWriter, r *http.Request) {
	select {
	case <-s.stopToken:
		defer func() { s.stopToken <- struct{}{} }()
	default:
		http.Error(w, ErrStopping.Error(), http.StatusConflict)
		return
	}

	out := json.NewEncoder(w)
	var sending sync.Mutex
	send := func(p Progress) {
		sending.Lock()
		defer sending.Unlock()
		_ = out.Encode(p) // the node stops even if the client has disconnected
		_ = http.NewResponseController(w).Flush()
	}

	ctx := context.WithoutCancel(r.Context())
	if timeout, err := time.ParseDuration(r.FormValue("timeout")); err == nil { // The parameter is optional.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	err := s.cfg.Down(ctx, func(step string) { send(Progress{Step: step}) })
	if err != nil {
		send(Progress{Error: err.Error()})
		return
	}
	send(Progress{Done: true})
}
