package server

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/holdfast-dev/holdfast/internal/kubelet/server/wsbridge"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// runningID returns the ID of the target's container. If the container is not running, it writes an
// error response and returns false.
func (t target) runningID(w http.ResponseWriter) (string, bool) {
	container := t.status.Container(t.container)
	if container == nil || container.State != observed.Running {
		http.Error(w, fmt.Sprintf("container not found (%q)", t.container), http.StatusNotFound)
		return "", false
	}
	return container.ID, true
}

// proxyStreams connects a client to the runtime's exec or attach session at a URL.
func (s *Server) proxyStreams(w http.ResponseWriter, r *http.Request, sessionURL string, streams wsbridge.Streams) {
	var via bridge
	if wsstream.IsWebSocketRequestWithStreamCloseProtocol(r) {
		via = func(w http.ResponseWriter, r *http.Request, session wsbridge.Session) error {
			return wsbridge.Command(w, r, session, streams)
		}
	}
	s.proxySession(w, r, sessionURL, via)
}

// A bridge serves a client whose protocol the runtime does not speak.
type bridge func(w http.ResponseWriter, r *http.Request, session wsbridge.Session) error

// proxySession connects a client to the runtime's session at a URL, directly if via is nil. It
// rejects a request that does not upgrade its connection.
func (s *Server) proxySession(w http.ResponseWriter, r *http.Request, sessionURL string, via bridge) {
	session, err := s.session(sessionURL)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	r = withoutCredentials(r)
	if via == nil {
		const wrapTransport, upgradeRequired = false, true
		proxy.NewUpgradeAwareHandler(session.URL, session.Transport(), wrapTransport, upgradeRequired, responder{s.log}).ServeHTTP(w, r)
		return
	}
	s.metrics.webSockets.WithLabelValues(strings.ToLower(pathLabel(r.URL.Path))).Inc()
	if err := via(w, r, session); err != nil {
		s.log.Warn("streaming session failed", "err", err)
	}
}

func (s *Server) session(sessionURL string) (session wsbridge.Session, err error) {
	session.URL, err = url.Parse(sessionURL)
	if err != nil {
		return session, errors.New("the runtime returned an invalid streaming URL") // The error would quote the token.
	}
	if s.cfg.StreamingCAFile == "" {
		return session, nil
	}
	session.CA, err = os.ReadFile(s.cfg.StreamingCAFile)
	if err != nil {
		return session, fmt.Errorf("read the certificate of the runtime's streaming server: %w", err)
	}
	return session, nil
}

type responder struct{ log *slog.Logger }

// Error responds to a request whose session is unreachable, or that is not an upgrade request.
func (r responder) Error(w http.ResponseWriter, _ *http.Request, err error) {
	code := http.StatusInternalServerError
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.Status().Code != 0 {
		code = int(status.Status().Code)
	} else {
		r.log.Warn("streaming session failed", "err", err)
	}
	http.Error(w, err.Error(), code)
}
