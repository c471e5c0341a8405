// Package imageregistry is an image registry as a home line shows it: its bandwidth is limited, and so is the
// number of pulls. As at Docker Hub, a pull is a GET of a manifest, and a HEAD is free.
package imageregistry

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	"golang.org/x/time/rate"
)

const (
	// Allowance is the number of pulls that Docker Hub grants an anonymous client in six hours.
	Allowance = 100

	// The bandwidths, in bytes per second, of the line that all blobs share, and of each slow blob.
	lineBandwidth, slowBandwidth = 32 << 20, 512 << 10
	chunkSize                    = 32 << 10
)

// A Registry is an [http.Handler]. Its methods may be called concurrently.
type Registry struct {
	store http.Handler
	line  *rate.Limiter

	mu     sync.Mutex // guards the fields below
	status int
	// rejectsRanges makes every request for a part of a blob fail.
	rejectsRanges bool
	pulls         map[string]int             // by repository
	starts        map[string]map[string]int  // the requests for a whole blob, by repository and digest
	slow          map[string]<-chan struct{} // by repository; closed when it is fast again
}

// New returns an empty Registry.
func New() *Registry {
	return &Registry{
		store:  registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo))),
		line:   rate.NewLimiter(lineBandwidth, 32*chunkSize),
		pulls:  map[string]int{},
		starts: map[string]map[string]int{},
		slow:   map[string]<-chan struct{}{},
	}
}

// SlowDown makes the large blobs of a repository trickle. None of them ends before speedUp is called.
func (r *Registry) SlowDown(repository string) (speedUp func()) {
	fast := make(chan struct{})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slow[repository] = fast
	return sync.OnceFunc(func() { close(fast) })
}

// Fail makes status the response to each request for a manifest, until it is called with 0.
func (r *Registry) Fail(status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status = status
}

// RejectRanges makes 416 the response to each request for the rest of a blob, as in go-containerregistry's server.
func (r *Registry) RejectRanges() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rejectsRanges = true
}

// Pulls returns how much of the Allowance a repository has used.
func (r *Registry) Pulls(repository string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pulls[repository]
}

// Restarts returns how often a client has begun a blob of a repository at its first byte again.
func (r *Registry) Restarts(repository string) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, starts := range r.starts[repository] {
		n += starts - 1
	}
	return n
}

func (r *Registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	repository, kind := path.Split(path.Dir(strings.TrimPrefix(req.URL.Path, "/v2/")))
	repository = path.Clean(repository)

	switch {
	case kind == "blobs" && req.Method == http.MethodGet:
		r.serveBlob(w, req, repository)
	case kind == "manifests" && req.Method != http.MethodPut:
		if status := r.admit(req, repository); status != 0 {
			w.WriteHeader(status)
			return
		}
		r.store.ServeHTTP(w, req)
	default:
		r.store.ServeHTTP(w, req)
	}
}

// admit counts a request for a manifest. It returns the status with which to reject the request, or 0.
func (r *Registry) admit(req *http.Request, repository string) (status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	used := 0
	for _, pulls := range r.pulls {
		used += pulls
	}

	switch {
	case r.status != 0:
		return r.status
	case used >= Allowance:
		return http.StatusTooManyRequests
	case req.Method == http.MethodGet:
		r.pulls[repository]++
	}
	return 0
}

// serveBlob serves ranges itself, because the store rejects those without an end, which containerd requests.
func (r *Registry) serveBlob(w http.ResponseWriter, req *http.Request, repository string) {
	stored := httptest.NewRecorder()
	r.store.ServeHTTP(stored, httptest.NewRequestWithContext(req.Context(), http.MethodGet, req.URL.Path, nil))
	if stored.Code != http.StatusOK {
		w.WriteHeader(stored.Code)
		return
	}

	r.mu.Lock()
	fast, rejectsRanges := r.slow[repository], r.rejectsRanges
	first := req.Header.Get("Range")
	isWhole := first == "" || strings.HasPrefix(first, "bytes=0-")
	if isWhole {
		if r.starts[repository] == nil {
			r.starts[repository] = map[string]int{}
		}
		r.starts[repository][path.Base(req.URL.Path)]++
	}
	r.mu.Unlock()
	if rejectsRanges && !isWhole {
		w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
		return
	}

	blob := &pacedReader{Reader: bytes.NewReader(stored.Body.Bytes())}
	blob.wait = func(n int) error {
		if fast != nil && blob.Size() > chunkSize {
			trickle(req.Context(), fast, n == blob.Len())
		}
		return r.line.WaitN(req.Context(), n)
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, req, "", time.Time{}, blob)
}

// trickle waits until the next chunk of a slow blob is due.
func trickle(ctx context.Context, fast <-chan struct{}, isLast bool) {
	var due <-chan time.Time
	if !isLast {
		due = time.After(time.Second * chunkSize / slowBandwidth)
	}
	select {
	case <-due:
	case <-fast:
	case <-ctx.Done():
	}
}

// A pacedReader calls wait with the size of each chunk before it returns the chunk.
type pacedReader struct {
	*bytes.Reader
	wait func(n int) error
}

func (p *pacedReader) Read(b []byte) (int, error) {
	b = b[:min(len(b), chunkSize)]
	if err := p.wait(min(len(b), p.Len())); err != nil {
		return 0, err
	}
	return p.Reader.Read(b)
}
