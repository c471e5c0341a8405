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
	cfg      Config
	chains   delegatedauth.Cache[verification]
	reviewer *delegatedauth.Reviewer
}

// New returns a Guard.
func New(cfg Config) *Guard {
	s := newSender(cfg.Log)
	return &Guard{
		cfg:    cfg,
		chains: delegatedauth.NewCache[verification](cacheSize),
		reviewer: delegatedauth.NewReviewer(delegatedauth.Config{
			Tokens: tokenClient{s, cfg.Authentication}, Access: accessClient{s, cfg.Authorization}, CacheSize: cacheSize,
			TokenTTL: cfg.TokenTTL, AllowTTL: cfg.AllowTTL, DenyTTL: cfg.DenyTTL,
		}),
	}
}

// reviewContext returns the context for the reviews of r. It outlives r, because other requests
// may be waiting for the same review.
func reviewContext(r *http.Request) context.Context { return context.WithoutCancel(r.Context()) }

// Admit returns the error to respond with, or nil if r may be served. privileged reports
// whether the user is in system:masters, as the aggregator is when it checks availability.
func (g *Guard) Admit(r *http.Request, info *request.RequestInfo) (privileged bool, err error) {
	who, err := g.authenticate(r)
	if errors.Is(err, errThrottled) {
		return false, errThrottled
	}
	if err != nil {
		g.cfg.Log.Debug("rejected unauthenticated request", "path", r.URL.Path, "err", err)
		return false, apierrors.NewUnauthorized("Unauthorized")
	}
	if r.Header.Get(authenticationv1.ImpersonateUserHeader) != "" {
		// Ignoring the header would grant more permissions than the client requested.
		return false, apierrors.NewBadRequest("this server does not impersonate: send the request through the cluster's API server")
	}
	if slices.Contains(who.Groups, user.SystemPrivilegedGroup) {
		return true, nil
	}
	if !info.IsResourceRequest && slices.ContainsFunc(g.cfg.AlwaysAllowPaths, func(p string) bool { return matchPath(p, info.Path) }) {
		return false, nil
	}
	decision, err := g.reviewer.Authorize(reviewContext(r), who, attributesOf(info))
	if errors.Is(err, errThrottled) {
		return false, errThrottled
	}
	if err != nil {
		return false, apierrors.NewServiceUnavailable("cannot authorize the request: the access review by the cluster's API server failed (see this server's log)")
	}
	if !decision.Allowed {
		return false, forbidden(who.Username, info, decision.Reason)
	}
	return false, nil
}

func matchPath(pattern, path string) bool {
	pattern, path = strings.TrimPrefix(pattern, "/"), strings.TrimPrefix(path, "/")
	prefix, wild := strings.CutSuffix(pattern, "*")
	return pattern == path || wild && strings.HasPrefix(path, prefix)
}

func attributesOf(info *request.RequestInfo) delegatedauth.Attributes {
	if !info.IsResourceRequest {
		return delegatedauth.Attributes{NonResource: &authorizationv1.NonResourceAttributes{Path: info.Path, Verb: info.Verb}}
	}
	attributes := &authorizationv1.ResourceAttributes{
		Verb: info.Verb, Group: info.APIGroup, Version: info.APIVersion,
		Resource: info.Resource, Subresource: info.Subresource, Namespace: info.Namespace, Name: info.Name,
	}
	if info.LabelSelector != "" {
		attributes.LabelSelector = &authorizationv1.LabelSelectorAttributes{RawSelector: info.LabelSelector}
	}
	if info.FieldSelector != "" {
		attributes.FieldSelector = &authorizationv1.FieldSelectorAttributes{RawSelector: info.FieldSelector}
	}
	return delegatedauth.Attributes{Resource: attributes}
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
