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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
)

// chainTTL is how long the verification of a certificate chain is cached. It costs more
// than the answer to an autoscaler does.
const chainTTL = 10 * time.Second

// authenticate returns who sent r. Bad credentials are an error, never anonymous.
func (g *Guard) authenticate(r *http.Request) (authenticationv1.UserInfo, error) {
	var errs []error
	// Each way returns no name and no error if r has no credentials of its kind.
	for _, way := range []func(*http.Request) (authenticationv1.UserInfo, error){g.byFrontProxy, g.byCertificate, g.byToken} {
		who, err := way(r)
		if err != nil {
			errs = append(errs, err)
		} else if who.Username != "" {
			if who.Username != user.Anonymous && !slices.Contains(who.Groups, user.AllAuthenticated) && !slices.Contains(who.Groups, user.AllUnauthenticated) {
				who.Groups = append(slices.Clip(who.Groups), user.AllAuthenticated)
			}
			return who, nil
		}
	}
	return authenticationv1.UserInfo{Username: user.Anonymous, Groups: []string{user.AllUnauthenticated}}, errors.Join(errs...)
}

func (g *Guard) byFrontProxy(r *http.Request) (who authenticationv1.UserInfo, err error) {
	roots, proxy := g.cfg.Trust.frontProxy()
	cert, err := g.verify(r, roots)
	if cert == nil {
		return who, err
	}
	if len(proxy.AllowedNames) > 0 && !slices.Contains(proxy.AllowedNames, cert.Subject.CommonName) {
		return who, fmt.Errorf("front proxy %q is not among the allowed names", cert.Subject.CommonName)
	}
	return proxy.user(r.Header), nil
}

// user returns whom the headers name.
func (p *FrontProxy) user(h http.Header) authenticationv1.UserInfo {
	first := func(names []string) string {
		for _, name := range names {
			if value := h.Get(name); value != "" {
				return value
			}
		}
		return ""
	}
	who := authenticationv1.UserInfo{Username: first(p.UsernameHeaders), UID: first(p.UIDHeaders), Extra: map[string]authenticationv1.ExtraValue{}}
	for _, name := range p.GroupHeaders {
		who.Groups = append(who.Groups, h.Values(name)...)
	}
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

func (g *Guard) byCertificate(r *http.Request) (who authenticationv1.UserInfo, err error) {
	cert, err := g.verify(r, g.cfg.Trust.clientCAs())
	if cert == nil {
		return who, err
	}
	return authenticationv1.UserInfo{Username: cert.Subject.CommonName, Groups: cert.Subject.Organization}, nil
}

// A verdict is the result of verifying a chain.
type verdict struct {
	err error
	// roots is in the cache's key by its address, which must not be reused meanwhile.
	roots *x509.CertPool
}

// verify returns the client certificate of r if roots vouch for it. Without a certificate
// or without roots it returns neither one nor an error.
func (g *Guard) verify(r *http.Request, roots *x509.CertPool) (*x509.Certificate, error) {
	if roots == nil || r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, nil
	}
	chain := r.TLS.PeerCertificates
	key := fmt.Appendf(nil, "%p ", roots)
	for _, cert := range chain {
		key = append(key, cert.Raw...)
	}
	v, err := g.chains.get(key, func() (verdict, time.Duration, error) {
		opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
		for _, cert := range chain[1:] {
			opts.Intermediates.AddCert(cert)
		}
		_, err := chain[0].Verify(opts)
		if err != nil {
			err = errors.New(err.Error()) // the original holds the certificate, whose size a stranger chooses
		}
		return verdict{err, roots}, min(chainTTL, time.Until(chain[0].NotAfter)), nil
	})
	if err := errors.Join(err, v.err); err != nil {
		return nil, fmt.Errorf("verify the client certificate: %w", err)
	}
	return chain[0], nil
}

func (g *Guard) byToken(r *http.Request) (who authenticationv1.UserInfo, err error) {
	scheme, token, _ := strings.Cut(strings.TrimSpace(r.Header.Get("Authorization")), " ")
	if !strings.EqualFold(scheme, "bearer") || token == "" {
		return who, nil
	}
	status, err := g.tokens.get([]byte(token), func() (authenticationv1.TokenReviewStatus, time.Duration, error) {
		if !g.strangers.TryAccept() {
			return authenticationv1.TokenReviewStatus{}, 0, errFlood
		}
		review := authenticationv1.TokenReview{
			TypeMeta: metav1.TypeMeta{APIVersion: "authentication.k8s.io/v1", Kind: "TokenReview"},
			Spec:     authenticationv1.TokenReviewSpec{Token: token},
		}
		err := g.review(r.Context(), g.cfg.Authentication, "/apis/authentication.k8s.io/v1/tokenreviews", &review)
		return review.Status, g.cfg.TokenTTL, err
	})
	if err != nil {
		return who, fmt.Errorf("review the bearer token: %w", err)
	}
	if !status.Authenticated {
		return who, fmt.Errorf("invalid bearer token: %s", status.Error)
	}
	return status.User, nil
}
