package serving

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"k8s.io/apiserver/pkg/endpoints/request"
	cliflag "k8s.io/component-base/cli/flag"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving/auth"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type rig struct {
	*Server
	t         *testing.T
	transport *http.Transport
	stop      func()
}

func issue(t *testing.T, name string) pki.Pair {
	t.Helper()
	ca, err := pki.Open(pki.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := ca.Issue(pki.Request{File: "leaf", User: name, Names: []string{name}})
	if err != nil {
		t.Fatal(err)
	}
	return leaf.Pair()
}

// start runs a server that admits requests with ?user or ?admin.
func start(t *testing.T, change func(*Config)) *rig {
	t.Helper()
	pair := issue(t, "default")
	cfg := Config{
		Settings: Settings{Address: "127.0.0.1:0", RequestTimeout: time.Minute, Certificates: Certificates{CertFile: pair.CertFile, KeyFile: pair.KeyFile}},
		Admit: func(r *http.Request, _ *request.RequestInfo) (auth.Standing, error) {
			switch q := r.URL.Query(); {
			case q.Has("admin"):
				return auth.Privileged, nil
			case q.Has("user"):
				return auth.Authenticated, nil
			case q.Has("denied"):
				return auth.Authenticated, respond.Generic(http.StatusForbidden)
			default:
				return auth.Unauthenticated, respond.Generic(http.StatusForbidden)
			}
		},
		Handlers: map[string]http.Handler{}, Serves: func(info *request.RequestInfo) bool { return info.Resource == "pods" },
		Registry: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	}
	change(&cfg)
	s, err := New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &rig{s, t, &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}, testkit.Run(t, s.Run)}
}

func (r *rig) address() string { return r.listener.Addr().String() }

// get returns the status code and the body, or the error.
func (r *rig) get(path string) string {
	resp, err := (&http.Client{Transport: r.transport}).Get("https://" + r.address() + path)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(resp.StatusCode, " ", string(body))
}

func (r *rig) want(path, code, text string) {
	r.t.Helper()
	if got := r.get(path); !strings.HasPrefix(got, code) || !strings.Contains(got, text) {
		r.t.Errorf("%s: got %q, want %s with %q", path, got, code, text)
	}
}

func (r *rig) handshake(name string) tls.ConnectionState {
	r.t.Helper()
	conn, err := tls.Dial("tcp", r.address(), &tls.Config{ServerName: name, InsecureSkipVerify: true, NextProtos: []string{"h2", "http/1.1"}})
	if err != nil {
		r.t.Fatal(err)
	}
	defer net.Conn(conn).Close()
	return conn.ConnectionState()
}

func TestPages(t *testing.T) {
	r := start(t, func(c *Config) {
		c.Profiling, c.Ready = true, []Check{{"samples", func() error { return errors.New("none yet") }}}
	})
	r.want("/livez", "200", "ok")
	r.want("/healthz/poststarthook/max-in-flight-filter", "200", "ok")
	r.want("/readyz", "500", "[-]samples failed: none yet\n[+]shutdown ok\nreadyz check failed\n")
	r.want("/readyz/samples", "500", "internal server error: none yet")
	r.want("/readyz?verbose&exclude=samples&exclude=x", "200", "[+]samples excluded: ok\n[+]shutdown ok\nwarn: some health checks cannot be excluded: no matches for \"x\"\n")
	r.want("/readyz/../metrics", "404", "")
	for path, text := range map[string]string{"/": `"/statusz"`, "/version": `"major": "1"`, "/statusz": "Up: ", "/metrics": "inflight", "/debug/pprof/": "goroutine"} {
		r.want(path, "403", `"kind":"Status"`)
		r.want(path+"?user", "200", text)
	}
	r.want("/apis/g/v1/pods", "403", "")
	r.want("/apis/g/v1/invented", "403", "")
	r.want("/metrics?user", "200", `apiserver_request_total{code="403",component="apiserver",group="g",resource="pods",scope="cluster",verb="LIST",version="v1"} 1`)
	if strings.Contains(r.get("/metrics?user"), "invented") {
		t.Error("an unauthenticated client created a series")
	}
}

func TestCertificates(t *testing.T) {
	implicit, named := issue(t, "a.test"), issue(t, "named")
	r := start(t, func(c *Config) {
		c.Certificates.SNI = []cliflag.NamedCertKey{
			{CertFile: implicit.CertFile, KeyFile: implicit.KeyFile}, {CertFile: named.CertFile, KeyFile: named.KeyFile, Names: []string{"*.Test"}},
		}
	})
	shows := func(name, want string) {
		t.Helper()
		if got := r.handshake(name).PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("for %q: got %s, want %s", name, got, want)
		}
	}
	shows("a.test", "a.test")
	shows("B.test", "named")
	shows("named", "default")
	next := issue(t, "replaced")
	if err := os.Rename(next.CertFile, r.cfg.Certificates.CertFile); err != nil {
		t.Fatal(err)
	}
	shows("", "default") // the pair is partly rotated
	if err := os.Rename(next.KeyFile, r.cfg.Certificates.KeyFile); err != nil {
		t.Fatal(err)
	}
	shows("", "replaced")
}

func TestSelfSignedCertificateIsKept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	selfSigned := func(c *Config) { c.Certificates = Certificates{Dir: dir} }
	if !start(t, selfSigned).handshake("").PeerCertificates[0].Equal(start(t, selfSigned).handshake("").PeerCertificates[0]) {
		t.Error("the second start has another certificate")
	}
	if info, err := os.Stat(filepath.Join(dir, "apiserver.key")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the key: %v, %v", info, err)
	}
}

func TestListeners(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	first := start(t, func(c *Config) { c.SharePort = true })
	if got := first.handshake("").NegotiatedProtocol; got != "h2" {
		t.Errorf("by default: %s", got)
	}
	r := start(t, func(c *Config) {
		c.SharePort, c.Address, c.DisableHTTP2, c.DebugSocket = true, first.address(), true, socket
	})
	first.stop()
	if got := r.handshake("").NegotiatedProtocol; got != "http/1.1" {
		t.Errorf("without HTTP/2: %s", got)
	}
	r.want("/debug/pprof/?user", "404", "")
	r.transport = &http.Transport{DisableKeepAlives: true, DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }}
	r.want("/debug/pprof/", "200", "goroutine")
}

func TestLimitAndShutdown(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	r := start(t, func(c *Config) {
		c.MaxInFlight, c.ShutdownRetryAfter, c.ShutdownDelay = 1, true, 50*time.Millisecond
		c.Handlers["/slow"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			close(entered)
			<-release
			fmt.Fprint(w, "finished")
		})
	})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(release)
	running.Go(func() { r.want("/slow?user", "200", "finished") })
	<-entered
	r.want("/version?user", "429", "Too many requests")
	r.want("/version?admin", "200", "")
	r.want("/readyz", "200", "")

	stopped := time.Now()
	running.Go(r.stop)
	for strings.HasPrefix(r.get("/version?admin"), "200") {
		time.Sleep(time.Millisecond)
	}
	if served := time.Since(stopped); served < r.cfg.ShutdownDelay {
		t.Errorf("it went on for only %v", served)
	}
	r.want("/version?admin", "429", "shutting down")
	r.want("/readyz", "500", "[-]shutdown failed")
	r.want("/livez", "200", "")
}

func TestClientThatDoesNotRead(t *testing.T) {
	ended := make(chan error, 1)
	r := start(t, func(c *Config) {
		c.RequestTimeout = 50 * time.Millisecond
		c.Handlers["/endless"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			var err error
			for chunk := make([]byte, 1<<16); err == nil; {
				_, err = w.Write(chunk)
			}
			ended <- err
		})
	})
	conn, err := tls.Dial("tcp", r.address(), r.transport.TLSClientConfig)
	if err != nil {
		t.Fatal(err)
	}
	defer net.Conn(conn).Close()
	fmt.Fprint(conn, "GET /endless?user HTTP/1.1\r\nHost: x\r\n\r\n")
	if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want a deadline", err)
	}
}

func TestUnauthenticatedClientWithholdsBody(t *testing.T) {
	r := start(t, func(c *Config) { c.RequestTimeout = 50 * time.Millisecond })
	for _, path := range []string{"/livez", "/metrics", profilesPath} {
		conn, err := tls.Dial("tcp", r.address(), r.transport.TLSClientConfig)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n", path)
		if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: the server keeps the connection", path)
		}
		net.Conn(conn).Close()
	}
}
