// Package auth authenticates and authorizes the requests to an aggregated API server by
// delegating to the cluster's, with the rules of k8s.io/apiserver.
//
// A user is named by the front proxy's headers, a client certificate, or a bearer token
// (TokenReview), tried in this order; without credentials the user is system:anonymous. A
// SubjectAccessReview then decides. When a review cannot be had, the request is refused.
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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	// reviewTimeout bounds one review with its retries, as upstream's does.
	reviewTimeout = 10 * time.Second
	reviewRetries = 3
	retryPause    = 250 * time.Millisecond // the first

	// strangerQPS and strangerBurst limit the reviews that anybody can cause: of tokens, and
	// of anonymous requests. They are upstream's limits for all reviews; here a flood does
	// not hold up the users whom the front proxy names.
	strangerQPS   = 200
	strangerBurst = 400
)

// errFlood is the answer to a stranger beyond those limits.
var errFlood = apierrors.NewTooManyRequests("Too many requests, please try again later.", 1)

// A Policy is what an operator chooses.
type Policy struct {
	// TokenTTL, AllowTTL and DenyTTL are how long the review of a token, a permission and
	// a denial are cached. Zero: not at all.
	TokenTTL, AllowTTL, DenyTTL time.Duration
	// AlwaysAllowPaths need no authorization. One that ends in "*" is a prefix. They never
	// match a request for a resource.
	AlwaysAllowPaths []string
}

// Config says whom a Guard asks. All but the Policy is required.
type Config struct {
	Policy
	Authentication, Authorization apiclient.Client
	Trust                         *Trust
	Log                           *slog.Logger
}

// A Guard decides on requests. It may be used by many goroutines.
type Guard struct {
	cfg       Config
	chains    *cache[verdict]
	tokens    *cache[authenticationv1.TokenReviewStatus]
	decisions *cache[authorizationv1.SubjectAccessReviewStatus]
	warnings  flowcontrol.PassiveRateLimiter // anybody can cause one
	strangers flowcontrol.PassiveRateLimiter
}

// New returns a Guard.
func New(cfg Config) *Guard {
	return &Guard{
		cfg: cfg, chains: newCache[verdict](), warnings: flowcontrol.NewTokenBucketPassiveRateLimiter(1.0/60, 2),
		tokens: newCache[authenticationv1.TokenReviewStatus](), decisions: newCache[authorizationv1.SubjectAccessReviewStatus](),
		strangers: flowcontrol.NewTokenBucketPassiveRateLimiter(strangerQPS, strangerBurst),
	}
}

// Admit returns the error to answer r with, or nil if it may be served. privileged reports
// that the user is in system:masters, as the aggregator is when it checks availability.
func (g *Guard) Admit(r *http.Request, info *request.RequestInfo) (privileged bool, err error) {
	who, err := g.authenticate(r)
	if errors.Is(err, errFlood) {
		return false, errFlood
	}
	if err != nil {
		g.cfg.Log.Debug("request not authenticated", "path", r.URL.Path, "err", err)
		return false, apierrors.NewUnauthorized("Unauthorized")
	}
	if r.Header.Get(authenticationv1.ImpersonateUserHeader) != "" {
		// To ignore the header would serve the request with more rights than it asks for.
		return false, apierrors.NewBadRequest("this server does not impersonate: send the request through the cluster's API server")
	}
	if slices.Contains(who.Groups, user.SystemPrivilegedGroup) {
		return true, nil
	}
	if !info.IsResourceRequest && slices.ContainsFunc(g.cfg.AlwaysAllowPaths, func(p string) bool { return matchPath(p, info.Path) }) {
		return false, nil
	}
	decision, err := g.authorize(r.Context(), question(who, info))
	if errors.Is(err, errFlood) {
		return false, errFlood
	}
	if err != nil {
		return false, apierrors.NewServiceUnavailable("the request cannot be authorized: the cluster's API server did not review it (see this server's log)")
	}
	if !decision.Allowed || decision.Denied {
		return false, forbidden(who.Username, info, decision.Reason)
	}
	return false, nil
}

func matchPath(pattern, path string) bool {
	pattern, path = strings.TrimPrefix(pattern, "/"), strings.TrimPrefix(path, "/")
	prefix, wild := strings.CutSuffix(pattern, "*")
	return pattern == path || wild && strings.HasPrefix(path, prefix)
}

func question(who authenticationv1.UserInfo, info *request.RequestInfo) authorizationv1.SubjectAccessReviewSpec {
	spec := authorizationv1.SubjectAccessReviewSpec{
		User: who.Username, UID: who.UID, Groups: who.Groups, Extra: map[string]authorizationv1.ExtraValue{},
	}
	for key, values := range who.Extra {
		spec.Extra[key] = authorizationv1.ExtraValue(values)
	}
	if !info.IsResourceRequest {
		spec.NonResourceAttributes = &authorizationv1.NonResourceAttributes{Path: info.Path, Verb: info.Verb}
		return spec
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
	spec.ResourceAttributes = attributes
	return spec
}

func (g *Guard) authorize(ctx context.Context, spec authorizationv1.SubjectAccessReviewSpec) (status authorizationv1.SubjectAccessReviewStatus, err error) {
	key, err := spec.Marshal() // deterministic: it sorts maps
	if err != nil {
		return status, err
	}
	return g.decisions.get(key, func() (authorizationv1.SubjectAccessReviewStatus, time.Duration, error) {
		if spec.User == user.Anonymous && !g.strangers.TryAccept() {
			return authorizationv1.SubjectAccessReviewStatus{}, 0, errFlood
		}
		review := authorizationv1.SubjectAccessReview{
			TypeMeta: metav1.TypeMeta{APIVersion: "authorization.k8s.io/v1", Kind: "SubjectAccessReview"}, Spec: spec,
		}
		err := g.review(ctx, g.cfg.Authorization, "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review)
		if review.Status.Allowed {
			return review.Status, g.cfg.AllowTTL, err
		}
		return review.Status, g.cfg.DenyTTL, err
	})
}

// forbidden words a denial as kube-apiserver does.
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

// review has api fill in the status of object. A failure is logged here, because the client
// is not told its details.
func (g *Guard) review(ctx context.Context, api apiclient.Client, path string, object any) error {
	// Other requests may wait for the same review: it outlives the one that began it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reviewTimeout)
	defer cancel()
	err := api.Create(ctx, path, object)
	for try := 1; try <= reviewRetries && transient(err) && retry.Sleep(ctx, retry.Backoff(try, retryPause, reviewTimeout)); try++ {
		err = api.Create(ctx, path, object)
	}
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w (bind this server's account to the cluster role system:auth-delegator)", err)
	}
	if err != nil && g.warnings.TryAccept() {
		g.cfg.Log.Warn("a request cannot be reviewed", "path", path, "err", err)
	}
	return err
}

// transient reports whether err is that of an API server that is busy or being replaced.
func transient(err error) bool {
	return utilnet.IsProbableEOF(err) || utilnet.IsHTTP2ConnectionLost(err) ||
		apierrors.IsTooManyRequests(err) || apierrors.IsInternalError(err) || apierrors.IsTimeout(err)
}
