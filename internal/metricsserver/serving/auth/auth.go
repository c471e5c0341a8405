// Package auth authenticates and authorizes requests to the metrics server by the rules of an
// aggregated API server in k8s.io/apiserver. Package delegatedauth performs and caches the reviews.
//
// The user is identified by the front proxy's headers, a client certificate or a bearer token, in
// that order; a request without credentials is system:anonymous. A SubjectAccessReview then
// authorizes the request. If a review cannot be completed, the request is rejected.
//
// The package starts no goroutines.
package auth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

// cacheSize is the number of entries in each cache.
const cacheSize = 2048

// A Policy holds the operator's settings.
type Policy struct {
	// TokenTTL is how long a token review is cached. AllowTTL and DenyTTL apply to access reviews,
	// by outcome. Zero disables caching.
	TokenTTL, AllowTTL, DenyTTL time.Duration
	// AlwaysAllowPaths skip authorization. A trailing "*" matches any suffix. They never match a
	// resource request.
	AlwaysAllowPaths []string
}

// Config configures a Guard. All fields except Policy are required.
type Config struct {
	Policy
	Authentication, Authorization apiclient.Client
	Trust                         *Trust
	Log                           *slog.Logger
}

// A Guard admits or rejects requests. It is safe for concurrent use.
type Guard struct {
	cfg Config
	// chains caches the verification of client certificate chains.
	chains   delegatedauth.Cache[verification]
	reviewer *delegatedauth.Reviewer
	// proxyWarnings limits the warnings about the front proxy, because any client can cause such a warning.
	proxyWarnings flowcontrol.PassiveRateLimiter
}

// New returns a Guard.
func New(cfg Config) *Guard {
	s := newSender(cfg.Log)
	return &Guard{
		cfg:           cfg,
		proxyWarnings: flowcontrol.NewTokenBucketPassiveRateLimiter(1.0/60, 1),
		chains:        delegatedauth.NewCache[verification](cacheSize),
		reviewer: delegatedauth.NewReviewer(delegatedauth.Config{
			Tokens: tokenClient{s, cfg.Authentication}, Access: accessClient{s, cfg.Authorization}, CacheSize: cacheSize,
			TokenTTL: cfg.TokenTTL, AllowTTL: cfg.AllowTTL, DenyTTL: cfg.DenyTTL,
		}),
	}
}

// reviewContext returns the context for the reviews of r. It outlives r, because other requests
// may be waiting for the same review.
func reviewContext(r *http.Request) context.Context { return context.WithoutCancel(r.Context()) }

// A Standing is how far a client is trusted with the server's resources.
type Standing int

// The standings.
const (
	Unauthenticated Standing = iota // anonymous, or with invalid credentials
	Authenticated
	// Privileged is a member of system:masters, as the aggregator is when it checks availability.
	Privileged
)

// Admit returns the client's standing, and the error to respond with, or nil if r may be served.
func (g *Guard) Admit(r *http.Request, info *request.RequestInfo) (Standing, error) {
	who, err := g.authenticate(r)
	if err != nil {
		return Unauthenticated, g.unauthorized(r, err)
	}
	standing := Authenticated
	switch {
	case slices.Contains(who.Groups, user.SystemPrivilegedGroup):
		standing = Privileged
	case who.Username == user.Anonymous || slices.Contains(who.Groups, user.AllUnauthenticated):
		standing = Unauthenticated
	}

	switch {
	case impersonates(r.Header):
		// Ignoring the headers would grant more permissions than the client requested.
		return standing, apierrors.NewBadRequest("this server does not impersonate: send the request through the cluster's API server")
	case standing == Privileged:
		return standing, nil
	default:
		return standing, g.authorize(r, who, info)
	}
}

// unauthorized returns the response to a failed authentication. If the front proxy (kube-apiserver, forwarding
// a user's request) was rejected, the response says so. No client can then reach the scrape status, which
// usually explains problems.
func (g *Guard) unauthorized(r *http.Request, err error) error {
	if errors.Is(err, errThrottled) {
		return errThrottled
	}
	g.cfg.Log.Debug("rejected unauthenticated request", "path", r.URL.Path, "err", err)
	if errors.Is(err, errFrontProxy) {
		return apierrors.NewUnauthorized("Unauthorized: " + errFrontProxy.Error() + "; " + frontProxyRemedy)
	}
	return apierrors.NewUnauthorized("Unauthorized")
}

func impersonates(header http.Header) bool {
	for name := range header {
		if name == authenticationv1.ImpersonateGroupHeader || strings.HasPrefix(name, authenticationv1.ImpersonateUserExtraHeaderPrefix) {
			return true
		}
	}
	return header.Get(authenticationv1.ImpersonateUserHeader) != "" || header.Get(authenticationv1.ImpersonateUIDHeader) != ""
}

func (g *Guard) authorize(r *http.Request, who delegatedauth.User, info *request.RequestInfo) error {
	if !info.IsResourceRequest && slices.ContainsFunc(g.cfg.AlwaysAllowPaths, func(p string) bool { return matchPath(p, info.Path) }) {
		return nil
	}
	decision, err := g.reviewer.Authorize(reviewContext(r), who, attributesOf(info))
	if errors.Is(err, errThrottled) {
		return errThrottled
	}
	if err != nil {
		return apierrors.NewServiceUnavailable("cannot authorize the request: the access review by the cluster's API server failed (see this server's log)")
	}
	if !decision.Allowed {
		return forbidden(who.Username, info, decision.Reason)
	}
	return nil
}

func matchPath(pattern, path string) bool {
	pattern = strings.TrimPrefix(pattern, "/")
	path = strings.TrimPrefix(path, "/")
	if pattern == path {
		return true
	}
	prefix, wild := strings.CutSuffix(pattern, "*")
	return wild && strings.HasPrefix(path, prefix)
}

func attributesOf(info *request.RequestInfo) delegatedauth.Attributes {
	if !info.IsResourceRequest {
		return delegatedauth.Attributes{NonResource: &authorizationv1.NonResourceAttributes{Path: info.Path, Verb: info.Verb}}
	}
	return delegatedauth.Attributes{Resource: &authorizationv1.ResourceAttributes{
		Verb: info.Verb, Group: info.APIGroup, Version: info.APIVersion,
		Resource: info.Resource, Subresource: info.Subresource, Namespace: info.Namespace, Name: info.Name,
		LabelSelector: labelSelector(info.LabelSelector), FieldSelector: fieldSelector(info.FieldSelector),
	}}
}

// forbidden formats a denial as kube-apiserver does.
func forbidden(username string, info *request.RequestInfo, reason string) error {
	what := fmt.Sprintf("path %q", info.Path)
	if info.IsResourceRequest {
		scope := "at the cluster scope"
		if info.Namespace != "" {
			scope = fmt.Sprintf("in the namespace %q", info.Namespace)
		}
		what = fmt.Sprintf("resource %q in API group %q %s", strings.TrimSuffix(info.Resource+"/"+info.Subresource, "/"), info.APIGroup, scope)
	}
	if reason != "" {
		what += ": " + reason
	}
	denial := fmt.Errorf("User %q cannot %s %s", username, info.Verb, what) //nolint:staticcheck // upstream's text
	return apierrors.NewForbidden(schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}, info.Name, denial)
}
