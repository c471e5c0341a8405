package auth

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
)

// chainTTL is how long the verification of a certificate chain is cached. Verifying costs more
// than serving an autoscaler's query.
const chainTTL = 10 * time.Second

const (
	// aggregatorUserHeader is where kube-apiserver names the user, whatever its flags say.
	aggregatorUserHeader = "X-Remote-User"
	frontProxyRemedy     = "check that kube-apiserver's --proxy-client-cert-file is valid for --requestheader-client-ca-file and --requestheader-allowed-names"
)

var errFrontProxy = errors.New("the metrics server rejects the certificate of the API server's front proxy")

// authenticate identifies the sender of r. Invalid credentials are an error, never anonymous.
func (g *Guard) authenticate(r *http.Request) (delegatedauth.User, error) {
	var errs []error
	// Each method returns no user name and no error if r has no credentials of its kind.
	for _, method := range []func(*http.Request) (delegatedauth.User, error){g.byFrontProxy, g.byCertificate, g.byToken} {
		who, err := method(r)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if who.Username == "" {
			continue
		}
		hasSystemGroup := slices.Contains(who.Groups, user.AllAuthenticated) || slices.Contains(who.Groups, user.AllUnauthenticated)
		if who.Username != user.Anonymous && !hasSystemGroup {
			who.Groups = append(slices.Clip(who.Groups), user.AllAuthenticated)
		}
		return who, nil
	}
	return delegatedauth.Anonymous(), errors.Join(errs...)
}

func (g *Guard) byFrontProxy(r *http.Request) (delegatedauth.User, error) {
	roots, proxy := g.cfg.Trust.frontProxy()
	cert, err := g.verify(r, roots)
	if cert == nil && err == nil {
		return delegatedauth.User{}, nil // The client has no certificate, or no front proxy is trusted.
	}
	if cert != nil {
		name := cert.Subject.CommonName
		if len(proxy.AllowedNames) == 0 || slices.Contains(proxy.AllowedNames, name) {
			return proxy.user(r.Header), nil
		}
		err = fmt.Errorf("%.64q is not among the allowed names", name)
	}

	claimsToBeProxy := proxy.user(r.Header).Username != "" || r.Header.Get(aggregatorUserHeader) != ""
	if !claimsToBeProxy {
		return delegatedauth.User{}, err // An ordinary client's certificate is not the front proxy's either.
	}
	if g.proxyWarnings.TryAccept() {
		g.cfg.Log.Warn("cannot authenticate the front proxy, so requests through the API server fail: "+frontProxyRemedy, "address", r.RemoteAddr, "err", err)
	}
	return delegatedauth.User{}, fmt.Errorf("%w: %w", errFrontProxy, err)
}

// user returns the identity in the headers.
func (p *FrontProxy) user(h http.Header) delegatedauth.User {
	first := func(names []string) string {
		for _, name := range names {
			if value := h.Get(name); value != "" {
				return value
			}
		}
		return ""
	}
	who := delegatedauth.User{Username: first(p.UsernameHeaders), UID: first(p.UIDHeaders), Extra: map[string]authenticationv1.ExtraValue{}}
	for _, name := range p.GroupHeaders {
		who.Groups = append(who.Groups, h.Values(name)...)
	}

	who.Groups = slices.DeleteFunc(who.Groups, func(group string) bool { return group == "" })
	for _, prefix := range p.ExtraHeaderPrefixes {
		for name, values := range h {
			if len(name) < len(prefix) || !strings.EqualFold(name[:len(prefix)], prefix) {
				continue
			}
			key := strings.ToLower(name[len(prefix):])
			if unescaped, err := url.PathUnescape(key); err == nil {
				key = unescaped
			}
			who.Extra[key] = append(who.Extra[key], values...)
		}
	}
	return who
}

func (g *Guard) byCertificate(r *http.Request) (who delegatedauth.User, err error) {
	cert, err := g.verify(r, g.cfg.Trust.clientCAs())
	if cert == nil {
		return who, err
	}
	return delegatedauth.CertificateUser(cert), nil
}

// A verification is the result of verifying a chain.
type verification struct {
	err error
	// roots prevents the pool from being freed, because its address is part of the cache key.
	roots *x509.CertPool
}

// verify returns the client certificate of r if it chains to roots. It returns nil, nil if
// there is no certificate or roots is nil.
func (g *Guard) verify(r *http.Request, roots *x509.CertPool) (*x509.Certificate, error) {
	if roots == nil || r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, nil
	}
	chain := r.TLS.PeerCertificates
	key := fmt.Appendf(nil, "%p ", roots)
	for _, cert := range chain {
		key = append(key, cert.Raw...)
	}

	v, ok := g.chains.Get(key)
	if !ok {
		v = verification{roots: roots}
		if err := delegatedauth.VerifyClientChain(chain, roots); err != nil {
			v.err = errors.New(err.Error()) // the original retains the certificate, whose size the client controls
		}
		g.chains.Put(key, v, min(chainTTL, time.Until(chain[0].NotAfter)))
	}

	if v.err != nil {
		return nil, fmt.Errorf("verify the client certificate: %w", v.err)
	}
	return chain[0], nil
}

func (g *Guard) byToken(r *http.Request) (delegatedauth.User, error) {
	token := delegatedauth.BearerToken(r.Header)
	if token == "" {
		return delegatedauth.User{}, nil
	}
	return g.reviewer.AuthenticateToken(reviewContext(r), token)
}
