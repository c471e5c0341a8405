package nodeclient

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// An authenticator is the front of a kubelet that accepts the token. It responds to a request without the token
// with the status withoutToken.
type authenticator struct {
	next         http.Handler
	withoutToken atomic.Int32
	tokens       atomic.Int32 // the number of requests with the token
}

func (a *authenticator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "" {
		a.tokens.Add(1)
	} else if code := int(a.withoutToken.Load()); code != http.StatusOK {
		http.Error(w, http.StatusText(code), code)
		return
	}
	r.Header.Set("Authorization", "Bearer secret")
	a.next.ServeHTTP(w, r)
}

// withClientCertificate returns a client with a certificate and a token, and its kubelet.
func withClientCertificate(t *testing.T, cfg Config, auth tls.ClientAuthType, withoutToken int32) (*fixture, *authenticator) {
	cfg.CertFile = filepath.Join(t.TempDir(), "client.pem")
	cfg.KeyFile = cfg.CertFile
	writeClientCertificate(t, cfg.CertFile, "metrics-server")
	f := newFixture(t, cfg)

	kubelet := &authenticator{next: f.Kubelet}
	kubelet.withoutToken.Store(withoutToken)
	server := httptest.NewUnstartedServer(kubelet)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{*f.ca.Issue("127.0.0.1")}, ClientAuth: auth}
	server.StartTLS()
	t.Cleanup(server.Close)
	f.target.Port = server.Listener.Addr().(*net.TCPAddr).Port
	return f, kubelet
}

func TestClientCertificateReplacesTheToken(t *testing.T) {
	for name, test := range map[string]struct {
		cfg          Config
		auth         tls.ClientAuthType
		withoutToken int32

		wantFailure, wantWarning v1alpha1.Reason
		wantToken                bool
	}{
		"accepted":               {auth: tls.RequestClientCert, withoutToken: 200},
		"user has no permission": {auth: tls.RequestClientCert, withoutToken: 403, wantFailure: v1alpha1.Forbidden},
		"another CA":             {auth: tls.RequestClientCert, withoutToken: 401, wantWarning: v1alpha1.CertificateRejected, wantToken: true},
		"no CA":                  {auth: tls.NoClientCert, withoutToken: 401, wantWarning: v1alpha1.CertificateRejected, wantToken: true},
		"no CA, anonymous":       {auth: tls.NoClientCert, withoutToken: 403, wantWarning: v1alpha1.CertificateRejected, wantToken: true},
		"no fallback":            {cfg: Config{NoTokenFallback: true}, auth: tls.RequestClientCert, withoutToken: 401, wantFailure: v1alpha1.Unauthorized},
	} {
		t.Run(name, func(t *testing.T) {
			f, kubelet := withClientCertificate(t, test.cfg, test.auth, test.withoutToken)
			if test.wantFailure != "" {
				f.fails(test.wantFailure, "")
			} else {
				var warning v1alpha1.Reason
				if report := f.usage(); report.Warning != nil {
					warning = report.Warning.Reason
				}
				if warning != test.wantWarning {
					t.Errorf("got the warning %q, want %q", warning, test.wantWarning)
				}
				_, _, err := f.client.Summary(t.Context(), &f.target)
				check(t, err)
			}
			if got := kubelet.tokens.Load() > 0; got != test.wantToken {
				t.Errorf("the kubelet got the token: %t, want %t", got, test.wantToken)
			}
		})
	}
}

func TestTokenFallbackEnds(t *testing.T) {
	f, kubelet := withClientCertificate(t, Config{}, tls.RequestClientCert, http.StatusUnauthorized)
	f.usage()
	kubelet.withoutToken.Store(http.StatusOK)
	kubelet.tokens.Store(0)
	f.client.kubelets["edge-1"].tokenUntil = time.Now().Add(-time.Second)
	f.checkReport(f.usage())
	if n := kubelet.tokens.Load(); n > 0 {
		t.Errorf("the kubelet accepts the certificate, and got the token %d times", n)
	}
}
