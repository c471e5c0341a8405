// Package delegatedauth authenticates and authorizes the clients of a server by delegating to the
// cluster: client certificates are verified against its CAs, bearer tokens by TokenReview, and
// permissions by SubjectAccessReview. Review results are cached.
//
// The kubelet and the metrics server both use it. As upstream, they differ in the credentials that
// they accept, the attributes of a request and their error responses, so those are left to the
// caller. The package avoids k8s.io/apiserver, which would enlarge holdfast-kubelet.
//
// It starts no goroutines.
package delegatedauth

import (
	"context"
	"fmt"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ReviewTimeout bounds one review, including any retries by the client. It matches upstream.
const ReviewTimeout = 10 * time.Second

// A TokenReviewClient creates TokenReviews. It is called concurrently.
type TokenReviewClient interface {
	Create(ctx context.Context, review *authenticationv1.TokenReview, opts metav1.CreateOptions) (*authenticationv1.TokenReview, error)
}

// An AccessReviewClient creates SubjectAccessReviews. It is called concurrently.
type AccessReviewClient interface {
	Create(ctx context.Context, review *authorizationv1.SubjectAccessReview, opts metav1.CreateOptions) (*authorizationv1.SubjectAccessReview, error)
}

// Config configures a Reviewer.
type Config struct {
	Tokens TokenReviewClient  // required by AuthenticateToken
	Access AccessReviewClient // required by Authorize
	// TokenTTL is how long a token review is cached. AllowTTL and DenyTTL apply to access reviews,
	// by outcome. Zero disables caching.
	TokenTTL, AllowTTL, DenyTTL time.Duration
	// CacheSize is the number of entries in each cache. It must be positive.
	CacheSize int
}

// A Reviewer sends reviews to the API server and caches their results. A review that could not be
// completed is not cached. A Reviewer is safe for concurrent use.
type Reviewer struct {
	cfg Config
	// users caches the valid tokens and rejected the invalid tokens. The caches are separate, so that
	// invalid tokens cannot evict valid tokens.
	users     Cache[User]
	rejected  Cache[error]
	decisions Cache[Decision]
}

// NewReviewer returns a Reviewer with empty caches.
func NewReviewer(cfg Config) *Reviewer {
	return &Reviewer{
		cfg:       cfg,
		users:     NewCache[User](cfg.CacheSize),
		rejected:  NewCache[error](cfg.CacheSize),
		decisions: NewCache[Decision](cfg.CacheSize),
	}
}

// AuthenticateToken returns the user that a bearer token identifies. It fails if the token is
// invalid or cannot be reviewed. The caller must not modify the user's slices and maps.
func (r *Reviewer) AuthenticateToken(ctx context.Context, token string) (User, error) {
	key := []byte(token)
	if user, ok := r.users.Get(key); ok {
		return user, nil
	}
	if err, ok := r.rejected.Get(key); ok {
		return User{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, ReviewTimeout)
	defer cancel()
	review, err := r.cfg.Tokens.Create(ctx, &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: token}}, metav1.CreateOptions{})
	if err != nil {
		return User{}, fmt.Errorf("review token: %w", err)
	}
	if !review.Status.Authenticated {
		err := fmt.Errorf("invalid bearer token: %s", review.Status.Error)
		r.rejected.Put(key, err, r.cfg.TokenTTL)
		return User{}, err
	}
	r.users.Put(key, review.Status.User, r.cfg.TokenTTL)
	return review.Status.User, nil
}

// Attributes describes the action to authorize. Exactly one field is set.
type Attributes struct {
	Resource    *authorizationv1.ResourceAttributes
	NonResource *authorizationv1.NonResourceAttributes
}

// A Decision is the result of an access review.
type Decision struct {
	Allowed bool
	Reason  string // the authorizer's explanation, if any
}

// Authorize decides whether a user may perform an action. An error means that the review could not
// be completed, and the caller must reject the request.
func (r *Reviewer) Authorize(ctx context.Context, user User, attributes Attributes) (Decision, error) {
	spec := authorizationv1.SubjectAccessReviewSpec{
		User: user.Username, UID: user.UID, Groups: user.Groups, Extra: map[string]authorizationv1.ExtraValue{},
		ResourceAttributes: attributes.Resource, NonResourceAttributes: attributes.NonResource,
	}
	for name, values := range user.Extra {
		spec.Extra[name] = authorizationv1.ExtraValue(values)
	}

	// The encoding can serve as a cache key, because Marshal sorts the keys of maps.
	key, err := spec.Marshal()
	if err != nil {
		return Decision{}, fmt.Errorf("review access: %w", err)
	}
	if decision, ok := r.decisions.Get(key); ok {
		return decision, nil
	}

	ctx, cancel := context.WithTimeout(ctx, ReviewTimeout)
	defer cancel()
	review, err := r.cfg.Access.Create(ctx, &authorizationv1.SubjectAccessReview{Spec: spec}, metav1.CreateOptions{})
	if err != nil {
		return Decision{}, fmt.Errorf("review access: %w", err)
	}

	decision := Decision{Allowed: review.Status.Allowed && !review.Status.Denied, Reason: review.Status.Reason}
	ttl := r.cfg.DenyTTL
	if decision.Allowed {
		ttl = r.cfg.AllowTTL
	}
	r.decisions.Put(key, decision, ttl)
	return decision, nil
}
