package auth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

// reviewer accepts the token "good" and lets ann do anything in the namespace "hers". The tests
// of package metricsserver use a real API server.
type reviewer struct {
	requests int
	busy     int           // how many requests get status 429
	hold     chan struct{} // if not nil, responses wait until it is closed
	down     bool
}

func (v *reviewer) RoundTrip(r *http.Request) (*http.Response, error) {
	if v.requests++; v.down {
		return nil, errors.New("refused")
	}
	if v.requests <= v.busy {
		return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody}, nil
	}
	if v.hold != nil {
		select {
		case <-v.hold:
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	var review struct {
		Spec struct {
			Token, User        string
			ResourceAttributes authorizationv1.ResourceAttributes
		}
	}
	err := json.NewDecoder(r.Body).Decode(&review)
	response := fmt.Appendf(nil, `{"status":{"authenticated":%v,"user":{"username":"bot"},"allowed":%v}}`,
		review.Spec.Token == "good", review.Spec.User == "ann" && review.Spec.ResourceAttributes.Namespace == "hers")
	return &http.Response{StatusCode: http.StatusCreated, Body: io.NopCloser(bytes.NewReader(response))}, err
}

func newGuard(t *testing.T, cfg TrustConfig) (*Guard, *reviewer) {
	t.Helper()
	log, v := slog.New(slog.DiscardHandler), &reviewer{}
	trust, err := NewTrust(cfg, log)
	if err != nil {
		t.Fatal(err)
	}
	api := apiclient.Client{HTTP: &http.Client{Transport: v}}
	policy := Policy{TokenTTL: time.Minute, AllowTTL: time.Minute, DenyTTL: time.Second, AlwaysAllowPaths: []string{"/metrics", "/apis*"}}
	return New(Config{Policy: policy, Authentication: api, Authorization: api, Trust: trust, Log: log}), v
}

func newCA(t *testing.T) *pki.Authority {
	t.Helper()
	ca, err := pki.Open(pki.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// from returns a request with a client certificate, unless ca is nil.
func from(t *testing.T, ca *pki.Authority, name string, groups ...string) *http.Request {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	if ca != nil {
		leaf, err := ca.Issue(pki.Request{File: name, User: name, Groups: groups})
		if err != nil {
			t.Fatal(err)
		}
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf.TLS().Leaf}}
	}
	return r
}

func configMap(clients, proxies *pki.Authority) *corev1.ConfigMap {
	return &corev1.ConfigMap{Data: map[string]string{
		"client-ca-file": string(clients.CertPEM()), "requestheader-client-ca-file": string(proxies.CertPEM()), "requestheader-allowed-names": `["proxy"]`,
		"requestheader-username-headers": `["X-Remote-User"]`, "requestheader-uid-headers": `["X-Remote-Uid"]`,
		"requestheader-group-headers": `["X-Remote-Group"]`, "requestheader-extra-headers-prefix": `["x-remote-extra-"]`,
	}}
}

func TestAuthenticate(t *testing.T) {
	clients, proxies, unknown := newCA(t), newCA(t), newCA(t)
	byCluster, _ := newGuard(t, TrustConfig{})
	byCluster.cfg.Trust.Put(configMap(clients, proxies))
	_, proxy := byCluster.cfg.Trust.frontProxy()
	byFlags, _ := newGuard(t, TrustConfig{ClientCAFile: clients.CertFile(), FrontProxyCAFile: proxies.CertFile(), FrontProxy: *proxy})
	byFlags.cfg.Trust.Put(configMap(unknown, unknown))
	for _, tc := range []struct {
		name        string
		r           *http.Request
		token, want string // want is empty for 401
	}{
		{"front proxy", from(t, proxies, "proxy"), "", "{root 7 [a b system:authenticated] map[x.io/scope:[s]]}"},
		{"front proxy of another name", from(t, proxies, "other"), "", ""},
		{"front proxy of another CA", from(t, unknown, "proxy"), "", ""},
		{"client that poses as the proxy", from(t, clients, "proxy", "g"), "", "{proxy  [g system:authenticated] map[]}"},
		{"headers alone", from(t, nil, ""), "", "{system:anonymous  [system:unauthenticated] map[]}"},
		{"token", from(t, nil, ""), "good", "{bot  [system:authenticated] map[]}"},
		{"token and unknown certificate", from(t, unknown, "x"), "good", "{bot  [system:authenticated] map[]}"},
		{"bad token", from(t, nil, ""), "bad", ""},
	} {
		tc.r.Header = http.Header{
			"X-Remote-User": {"root"}, "X-Remote-Uid": {"7"}, "X-Remote-Group": {"a", "", "b"}, "X-Remote-Extra-X.io%2fscope": {"s"},
			"Authorization": {"Bearer " + tc.token},
		}
		for _, g := range []*Guard{byCluster, byFlags, byCluster} { // the last one hits the cache
			switch who, err := g.authenticate(tc.r); {
			case (err != nil) != (tc.want == ""):
				t.Errorf("%s: got the error %v, want one: %t", tc.name, err, tc.want == "")
			case err == nil && fmt.Sprint(who) != tc.want:
				t.Errorf("%s: got the user %v, want %s", tc.name, who, tc.want)
			}
		}
	}
}

func TestCAsChange(t *testing.T) {
	old, next := newCA(t), newCA(t)
	g, _ := newGuard(t, TrustConfig{})
	broken := configMap(next, next)
	broken.Data["requestheader-allowed-names"] = "["
	r := from(t, old, "ann")
	for i, step := range []struct {
		published *corev1.ConfigMap
		accepted  bool
	}{{configMap(old, next), true}, {broken, true}, {configMap(next, next), false}} {
		g.cfg.Trust.Put(step.published)
		if _, err := g.authenticate(r); (err == nil) != step.accepted {
			t.Errorf("step %d: got %v", i, err)
		}
	}
}

func TestAdmit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t)
		g, api := newGuard(t, TrustConfig{ClientCAFile: ca.CertFile()})
		ann, admin, anonymous := from(t, ca, "ann"), from(t, ca, "admin", "system:masters"), from(t, nil, "")
		podsOf := func(namespace string) request.RequestInfo {
			return request.RequestInfo{IsResourceRequest: true, Path: "/apis/x", Verb: "list", APIGroup: "metrics.k8s.io", Resource: "pods", Namespace: namespace}
		}
		check := func(r *http.Request, info request.RequestInfo, reviews int, want string) {
			t.Helper()
			api.requests = 0
			got := "admitted"
			if _, err := g.Admit(r, &info); err != nil {
				got = fmt.Sprint(apierrors.ReasonForError(err), " ", err)
			}
			if !strings.HasPrefix(got, want) || api.requests != reviews {
				t.Errorf("got %q after %d reviews, want %q after %d", got, api.requests, want, reviews)
			}
		}
		check(ann, podsOf("hers"), 1, "admitted")
		check(ann, podsOf("his"), 1, `Forbidden pods.metrics.k8s.io is forbidden: User "ann" cannot list resource "pods" in API group "metrics.k8s.io" in the namespace "his"`)
		check(ann, podsOf("his"), 0, "Forbidden")
		check(anonymous, podsOf("hers"), 1, "Forbidden")
		check(anonymous, request.RequestInfo{Verb: "get", Path: "/metrics/x"}, 1, `Forbidden forbidden: User "system:anonymous" cannot get path "/metrics/x"`)
		time.Sleep(2 * time.Second)
		check(ann, podsOf("his"), 1, "Forbidden")

		api.down = true
		check(ann, podsOf("hers"), 0, "admitted")
		time.Sleep(time.Minute)
		check(ann, podsOf("hers"), 1, "ServiceUnavailable")
		check(admin, podsOf(""), 0, "admitted")
		check(anonymous, request.RequestInfo{Path: "/metrics"}, 0, "admitted")
		check(anonymous, request.RequestInfo{Path: "/apis/x"}, 0, "admitted")
		api.down, api.busy = false, 2
		check(ann, podsOf("hers"), 3, "admitted")
		api.busy = 0

		admin.Header.Set("Impersonate-User", "ann")
		check(admin, podsOf(""), 0, "BadRequest")
		time.Sleep(time.Until(ann.TLS.PeerCertificates[0].NotAfter) - time.Second)
		check(ann, podsOf("hers"), 1, "admitted")
		time.Sleep(2 * time.Second)
		check(ann, podsOf("hers"), 0, "Unauthorized")
	})
}

func TestUnauthenticatedReviewsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t)
		g, api := newGuard(t, TrustConfig{ClientCAFile: ca.CertFile()})
		for i := range 2 * unauthenticatedBurst {
			r := from(t, nil, "")
			if i%2 == 0 {
				r.Header.Set("Authorization", fmt.Sprint("Bearer ", i))
			}
			_, err := g.Admit(r, &request.RequestInfo{Path: fmt.Sprint("/", i)})
			if err == nil || apierrors.IsTooManyRequests(err) != (i >= unauthenticatedBurst) {
				t.Fatalf("request %d: %v", i, err)
			}
		}
		if api.requests != unauthenticatedBurst {
			t.Errorf("%d reviews, want %d", api.requests, unauthenticatedBurst)
		}
		if _, err := g.Admit(from(t, ca, "ann"), &request.RequestInfo{IsResourceRequest: true, Namespace: "hers"}); err != nil {
			t.Errorf("authenticated user during the flood: %v", err)
		}
	})
}

// TestConcurrentReviewsAreMerged checks that requests share one review, which survives the
// cancellation of the request that started it.
func TestConcurrentReviewsAreMerged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, api := newGuard(t, TrustConfig{})
		api.hold = make(chan struct{})
		canceled, cancel := context.WithCancel(t.Context())
		var requests sync.WaitGroup
		for _, ctx := range []context.Context{canceled, t.Context(), t.Context()} {
			r := from(t, nil, "").WithContext(ctx)
			r.Header.Set("Authorization", "Bearer good")
			requests.Go(func() {
				if who, err := g.authenticate(r); err != nil || who.Username != "bot" {
					t.Errorf("got %v, %v; want bot", who, err)
				}
			})
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		close(api.hold)
		requests.Wait()
		if api.requests != 1 {
			t.Errorf("%d reviews, want 1", api.requests)
		}
	})
}
