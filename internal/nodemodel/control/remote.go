package control

import (
	"context"
	"io"
	"net/http"
	"path"
	"time"
)

const (
	// RemoteParam is the query parameter in which a remote client names its request, such as "/report".
	RemoteParam = "request"
	// remoteWatchInterval is how often a remote client polls the applications. It cannot watch them, because the API
	// limits the duration of a request, and waits for open requests when it stops.
	remoteWatchInterval = time.Second
)

// NewRemoteClient returns a client for the requests that [RemoteHandler] serves. get sends one request, and returns
// the body of a successful response.
func NewRemoteClient(get func(ctx context.Context, request string) (io.ReadCloser, error)) *Client {
	return &Client{remote: get}
}

// RemoteHandler serves the requests of "holdfast status", "wait" and "history" to users who may only read. They can
// make the node scan its sources sooner than it would, but cannot confirm a commit.
func RemoteHandler(cfg ServerConfig) http.HandlerFunc {
	s := NewServer(cfg)
	return func(w http.ResponseWriter, r *http.Request) {
		switch request := r.FormValue(RemoteParam); request {
		case "/report":
			s.report(w, r)
		case "/downloads":
			s.downloads(w, r)
		case "/applications/list", "/applications/watch":
			r.SetPathValue("verb", path.Base(request))
			s.applications(w, r)
		case "/repository/fetch":
			respond(w, cfg.FetchRepository(r.Context(), ""))
		default:
			http.Error(w, "only the control socket serves this request", http.StatusBadRequest)
		}
	}
}
