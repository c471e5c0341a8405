// Package apimeter counts the requests that programs send to an API server, and makes that server
// misbehave. It is a reverse proxy on loopback, so it works with any program that reads a kubeconfig.
//
// A Meter is safe for concurrent use. Its servers stop when the test ends.
package apimeter

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Usage is what a Meter has counted in a period.
type Usage struct {
	Elapsed  time.Duration
	Requests int
	// Uncached counts the reads that demand the newest version, for which the server asks etcd.
	Uncached int
	// Lists counts the requests for a whole collection, including watches that begin with one.
	Lists int
	// Bytes is the size of the responses' bodies.
	Bytes int
	// Peak is the largest number of requests in one second.
	Peak int
	// ByKind counts the requests by verb and resource, such as "get nodes".
	ByKind map[string]int
}

func (u Usage) String() string {
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(u.ByKind)) {
		kinds = append(kinds, fmt.Sprintf("%s %d", kind, u.ByKind[kind]))
	}
	return fmt.Sprintf("%d requests in %v (%d uncached, %d lists, at most %d a second), %d kB: %s",
		u.Requests, u.Elapsed.Round(time.Second), u.Uncached, u.Lists, u.Peak, u.Bytes/1000, strings.Join(kinds, ", "))
}

// A Fault returns the error with which to reject a request, or nil to forward it.
type Fault func(*http.Request) *apierrors.StatusError

// Throttle rejects every request with 429 and a Retry-After header.
func Throttle(seconds int) Fault {
	return func(*http.Request) *apierrors.StatusError {
		return apierrors.NewTooManyRequests("the server is overloaded", seconds)
	}
}

// Expire rejects every watch that resumes, as if its resource version were too old. It accepts the
// first watch that follows a plain list.
func Expire() Fault {
	var listed sync.Map // by path and field selector
	return func(r *http.Request) *apierrors.StatusError {
		query := r.URL.Query()
		collection := r.URL.Path + query.Get("fieldSelector")
		if !query.Has("watch") || query.Has("sendInitialEvents") {
			listed.Store(collection, true)
			return nil
		}
		if _, ok := listed.Load(collection); ok {
			return nil
		}
		return apierrors.NewResourceExpired("too old resource version")
	}
}

// A Meter counts the requests of the programs that use its kubeconfigs.
type Meter struct {
	mu        sync.Mutex // guards the fields below
	since     time.Time
	lastByte  time.Time
	lastWatch time.Time // when the newest watch began
	usage     Usage
	bySecond  map[int64]int
	fault     Fault
	watches   map[*watchBody]bool // those that are open
}

// New returns a Meter whose first period begins now.
func New() *Meter {
	m := &Meter{watches: map[*watchBody]bool{}}
	m.Take()
	return m
}

// Take returns the usage since the previous call, and begins a new period.
func (m *Meter) Take() Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	usage := m.usage
	usage.Elapsed = time.Since(m.since)
	m.since = time.Now()
	m.usage = Usage{ByKind: map[string]int{}}
	m.bySecond = map[int64]int{}
	return usage
}

// Silence returns the time since the last byte of a response.
func (m *Meter) Silence() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.lastByte)
}

// Inject applies a fault to all further requests. Nil ends it.
func (m *Meter) Inject(fault Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

// Watches returns the number of open watches.
func (m *Meter) Watches() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.watches)
}

// minWatchAge is well above the second within which clients take the end of a watch for an outage.
// client-go then lists again, and Holdfast checks with a list whether etcd was restored.
const minWatchAge = 2 * time.Second

// EndWatches ends all open watches without an error, as the server does after a few minutes. If a
// watch has just begun, as when its predecessor timed out, EndWatches ends nothing and returns an error.
func (m *Meter) EndWatches() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if age := time.Since(m.lastWatch); age < minWatchAge {
		return fmt.Errorf("a watch began %v ago", age)
	}
	for watch := range m.watches {
		watch.end()
	}
	clear(m.watches)
	return nil
}

// Kubeconfig returns the path of a kubeconfig whose requests the Meter counts, and forwards with the
// address and the credentials of server. While that server is down they fail with status 502.
func (m *Meter) Kubeconfig(t testing.TB, server *rest.Config) string {
	t.Helper()
	target, err := url.Parse(server.Host)
	testkit.Must(t, err)
	server = rest.CopyConfig(server)
	server.DisableCompression = true // the program decides
	transport, err := rest.TransportFor(server)
	testkit.Must(t, err)
	proxy := &httputil.ReverseProxy{
		Rewrite:        func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport:      transport,
		ModifyResponse: m.trackResponse,
		ErrorLog:       slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := m.admit(r); err != nil {
			reject(w, err.ErrStatus)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	front.EnableHTTP2 = true
	front.StartTLS()
	t.Cleanup(func() {
		front.CloseClientConnections()
		front.Close()
	})

	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})
	file := filepath.Join(t.TempDir(), "kubeconfig")
	testkit.Must(t, clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{"meter": {Server: front.URL, CertificateAuthorityData: ca}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"meter": {Token: "unused"}},
		Contexts:       map[string]*clientcmdapi.Context{"meter": {Cluster: "meter", AuthInfo: "meter"}},
		CurrentContext: "meter",
	}, file))
	return file
}

// admit counts a request, and returns the error of the injected fault, if any.
func (m *Meter) admit(r *http.Request) *apierrors.StatusError {
	r.Header.Del("Authorization")
	resolver := request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
	info, err := resolver.NewRequestInfo(r)
	if err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	query := r.URL.Query()
	lists := info.Verb == "list" || query.Get("sendInitialEvents") == "true"
	reads := lists || (info.Verb == "get" && info.IsResourceRequest)
	kind := info.Verb + " " + strings.TrimSuffix(info.Resource+"/"+info.Subresource, "/")
	if !info.IsResourceRequest {
		kind = info.Verb + " " + info.Path
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.usage.Requests++
	m.usage.ByKind[kind]++
	if lists {
		m.usage.Lists++
	}
	if reads && query.Get("resourceVersion") == "" {
		m.usage.Uncached++
	}
	second := time.Now().Unix()
	m.bySecond[second]++
	m.usage.Peak = max(m.usage.Peak, m.bySecond[second])
	if m.fault == nil {
		return nil
	}
	return m.fault(r)
}

func reject(w http.ResponseWriter, status metav1.Status) {
	status.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
	if status.Details != nil && status.Details.RetryAfterSeconds > 0 {
		w.Header().Set("Retry-After", fmt.Sprint(status.Details.RetryAfterSeconds))
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(int(status.Code))
	_ = json.NewEncoder(w).Encode(status) // the program may have hung up
}

func (m *Meter) trackResponse(response *http.Response) error {
	response.Body = countedBody{response.Body, m}
	if response.StatusCode != http.StatusOK || !response.Request.URL.Query().Has("watch") {
		return nil
	}
	watch := &watchBody{ReadCloser: response.Body, meter: m}
	response.Body = watch
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watches[watch] = true
	m.lastWatch = time.Now()
	return nil
}

type countedBody struct {
	io.ReadCloser
	meter *Meter
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.meter.mu.Lock()
	defer b.meter.mu.Unlock()
	b.meter.usage.Bytes += n
	b.meter.lastByte = time.Now()
	return n, err
}

// A watchBody is the response to a watch, which the Meter can end.
type watchBody struct {
	io.ReadCloser
	meter *Meter
	ended atomic.Bool
}

func (b *watchBody) end() {
	b.ended.Store(true)
	_ = b.ReadCloser.Close() // it only interrupts Read
}

func (b *watchBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && b.ended.Load() {
		return n, io.EOF
	}
	return n, err
}

func (b *watchBody) Close() error {
	b.meter.mu.Lock()
	delete(b.meter.watches, b)
	b.meter.mu.Unlock()
	return b.ReadCloser.Close()
}
