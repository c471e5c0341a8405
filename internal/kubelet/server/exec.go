package server

import (
	"context"
	"net/http"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/server/wsbridge"
)

// runtime starts streaming sessions. Exec, Attach and PortForward return the session's URL on the
// runtime's streaming server. ExecSync runs a command to completion.
type runtime interface {
	Exec(ctx context.Context, req *runtimeapi.ExecRequest) (url string, err error)
	Attach(ctx context.Context, req *runtimeapi.AttachRequest) (url string, err error)
	PortForward(ctx context.Context, req *runtimeapi.PortForwardRequest) (url string, err error)
	ExecSync(ctx context.Context, id string, cmd []string, timeout time.Duration) (stdout, stderr []byte, exitCode int32, err error)
}

// serveExec handles /exec, which runs a command in a container and streams over SPDY or WebSocket.
func (s *Server) serveExec(w http.ResponseWriter, r *http.Request) {
	streams, ok := streamsOf(w, r)
	if !ok {
		return
	}
	command := r.URL.Query()["command"]
	if len(command) == 0 {
		http.Error(w, "you must specify a command", http.StatusBadRequest)
		return
	}
	id, ok := s.findRunning(w, r)
	if !ok {
		return
	}
	url, err := s.cfg.Runtime.Exec(r.Context(), &runtimeapi.ExecRequest{
		ContainerId: id, Cmd: command,
		Stdin: streams.Stdin, Stdout: streams.Stdout, Stderr: streams.Stderr, Tty: streams.TTY,
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	s.proxyStreams(w, r, url, streams)
}

// streamsOf parses which streams a session has. A terminal has no separate standard error.
func streamsOf(w http.ResponseWriter, r *http.Request) (wsbridge.Streams, bool) {
	query := r.URL.Query()
	streams := wsbridge.Streams{
		Stdin:  query.Get("input") == "1",
		Stdout: query.Get("output") == "1",
		Stderr: query.Get("error") == "1",
		TTY:    query.Get("tty") == "1",
	}
	streams.Stderr = streams.Stderr && !streams.TTY
	if !streams.Stdin && !streams.Stdout && !streams.Stderr {
		http.Error(w, "you must specify at least 1 of stdin, stdout, stderr", http.StatusBadRequest)
		return streams, false
	}
	return streams, true
}
