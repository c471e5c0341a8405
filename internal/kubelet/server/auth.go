package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
)

// reviewCacheSize is the number of entries in each cache of token and access reviews.
const reviewCacheSize = 1000

var errRevoked = errors.New("the credentials were revoked")

// user is the identity of a request's sender.
type user = delegatedauth.User

// withAuth passes only authenticated and authorized requests to handler.
func (s *Server) withAuth(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isAllowed := false
		s.sessions.run(w, bySource(r), func() { isAllowed = s.checkAccess(w, r) })
		if isAllowed {
			handler.ServeHTTP(w, r)
		}
	})
}

// checkAccess reports whether a request is authenticated and authorized. If not, it writes the same error response as
// the upstream kubelet.
func (s *Server) checkAccess(w http.ResponseWriter, r *http.Request) bool {
	who, err := s.authenticate(r)
	if err == nil && s.cfg.Admit != nil && !s.cfg.Admit(r, who) {
		err = errRevoked
	}
	if err != nil {
		s.log.Debug("rejected unauthenticated request", "path", r.URL.Path, "err", err)
		http.Error(w, "Unauthorized", http.StatusUnauthorized)
		return false
	}
	verb, subresources := attributes(r.Method, r.URL.Path)
	for _, subresource := range subresources {
		ok, err := s.authorize(r.Context(), who, verb, subresource)
		if err != nil {
			s.log.Warn("cannot review access", "user", who.Username, "err", err)
			http.Error(w, fmt.Sprintf("Authorization error (user=%s, verb=%s, resource=nodes, subresource=%s)",
				who.Username, verb, subresource), http.StatusInternalServerError)
			return false
		}
		if ok {
			return true
		}
	}
	s.log.Debug("rejected unauthorized request", "path", r.URL.Path, "user", who.Username, "verb", verb)
	http.Error(w, fmt.Sprintf("Forbidden (user=%s, verb=%s, resource=nodes, subresource(s)=%v)\n",
		who.Username, verb, subresources), http.StatusForbidden)
	return false
}

// errNoCredentials is wrapped by authenticate's error for a request with neither a certificate nor
// a token.
var errNoCredentials = errors.New("no credentials")

// authenticate identifies a request's sender by client certificate, or else by token.
func (s *Server) authenticate(r *http.Request) (user, error) {
	who, certErr := s.byCertificate(r)
	if certErr == nil {
		return who, nil
	}
	who, tokenErr := s.byToken(r)
	if tokenErr == nil {
		return who, nil
	}
	if s.policy.Anonymous && errors.Is(certErr, errNoCredentials) && errors.Is(tokenErr, errNoCredentials) {
		return delegatedauth.Anonymous(), nil
	}
	return user{}, errors.Join(certErr, tokenErr)
}

func (s *Server) byCertificate(r *http.Request) (user, error) {
	if s.cfg.ClientCAs == nil || r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return user{}, fmt.Errorf("client certificate: %w", errNoCredentials)
	}
	chain := r.TLS.PeerCertificates
	if err := delegatedauth.VerifyClientChain(chain, s.cfg.ClientCAs()); err != nil {
		return user{}, fmt.Errorf("client certificate: %w", err)
	}
	who := delegatedauth.CertificateUser(chain[0])
	if who.Username == "" {
		return user{}, errors.New("client certificate: no common name")
	}
	who.Groups = append(who.Groups, "system:authenticated")
	return who, nil
}

func (s *Server) byToken(r *http.Request) (user, error) {
	token := tokenOf(r)
	if s.cfg.TokenReviews == nil || s.policy.NoTokens || token == "" {
		return user{}, fmt.Errorf("bearer token: %w", errNoCredentials)
	}
	return s.reviewer.AuthenticateToken(r.Context(), token)
}

// authorize reports whether a user may access one subresource of this Node.
func (s *Server) authorize(ctx context.Context, who user, verb, subresource string) (bool, error) {
	if s.policy.AlwaysAllow {
		return true, nil
	}
	decision, err := s.reviewer.Authorize(ctx, who, delegatedauth.Attributes{Resource: &authorizationv1.ResourceAttributes{
		Verb: verb, Version: "v1", Resource: "nodes", Subresource: subresource, Name: s.cfg.Node,
	}})
	return decision.Allowed, err
}
