package auth

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/singleflight"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	reviewRetries  = 3
	initialBackoff = 250 * time.Millisecond

	// unauthenticatedQPS and unauthenticatedBurst limit the reviews that any client can cause: of
	// tokens, and of anonymous requests. Upstream applies these limits to all reviews; here a flood
	// does not delay the users that the front proxy has authenticated.
	unauthenticatedQPS   = 200
	unauthenticatedBurst = 400
)

// errThrottled is returned when an unauthenticated client exceeds those limits.
var errThrottled = apierrors.NewTooManyRequests("Too many requests, please try again later.", 1)

// A sender sends reviews to the API server. It merges identical concurrent reviews, retries
// transient failures and throttles unauthenticated clients.
type sender struct {
	log *slog.Logger
	// warnings limits the warnings about failed reviews, because any client can cause such a warning.
	warnings        flowcontrol.PassiveRateLimiter
	unauthenticated flowcontrol.PassiveRateLimiter
	flights         singleflight.Group
}

func newSender(log *slog.Logger) *sender {
	return &sender{
		log:             log,
		warnings:        flowcontrol.NewTokenBucketPassiveRateLimiter(1.0/60, 2),
		unauthenticated: flowcontrol.NewTokenBucketPassiveRateLimiter(unauthenticatedQPS, unauthenticatedBurst),
	}
}

// tokenClient implements delegatedauth.TokenReviewClient.
type tokenClient struct {
	sender *sender
	api    apiclient.Client
}

func (c tokenClient) Create(ctx context.Context, review *authenticationv1.TokenReview, _ metav1.CreateOptions) (*authenticationv1.TokenReview, error) {
	review.TypeMeta = metav1.TypeMeta{APIVersion: "authentication.k8s.io/v1", Kind: "TokenReview"}
	const throttle = true // Any client can send a token.
	result, err := c.sender.send(ctx, c.api, "/apis/authentication.k8s.io/v1/tokenreviews", review, throttle)
	if err != nil {
		return nil, err
	}
	return result.(*authenticationv1.TokenReview), nil
}

// accessClient implements delegatedauth.AccessReviewClient.
type accessClient struct {
	sender *sender
	api    apiclient.Client
}

func (c accessClient) Create(ctx context.Context, review *authorizationv1.SubjectAccessReview, _ metav1.CreateOptions) (*authorizationv1.SubjectAccessReview, error) {
	review.TypeMeta = metav1.TypeMeta{APIVersion: "authorization.k8s.io/v1", Kind: "SubjectAccessReview"}
	throttle := review.Spec.User == user.Anonymous
	result, err := c.sender.send(ctx, c.api, "/apis/authorization.k8s.io/v1/subjectaccessreviews", review, throttle)
	if err != nil {
		return nil, err
	}
	return result.(*authorizationv1.SubjectAccessReview), nil
}

// send returns the completed review, which has the type of review and may be shared with
// concurrent callers.
func (s *sender) send(ctx context.Context, api apiclient.Client, path string, review interface{ Marshal() ([]byte, error) }, throttle bool) (any, error) {
	data, err := review.Marshal()
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(data)
	result, err, _ := s.flights.Do(path+string(sum[:]), func() (any, error) {
		if throttle && !s.unauthenticated.TryAccept() {
			return nil, errThrottled
		}
		return review, s.create(ctx, api, path, review)
	})
	return result, err
}

// create posts review, whose status the API server fills in. It logs failures, because the client
// does not receive their details.
func (s *sender) create(ctx context.Context, api apiclient.Client, path string, review any) error {
	err := api.Create(ctx, path, review)
	for attempt := 1; attempt <= reviewRetries && transient(err); attempt++ {
		backoff := retry.JitteredBackoff(attempt, initialBackoff, delegatedauth.ReviewTimeout)
		if !retry.Sleep(ctx, backoff) {
			break
		}
		err = api.Create(ctx, path, review)
	}
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w (bind this server's account to the cluster role system:auth-delegator)", err)
	}
	if err != nil && s.warnings.TryAccept() {
		s.log.Warn("cannot review request", "path", path, "err", err)
	}
	return err
}

// transient reports whether err comes from an API server that is overloaded or restarting.
func transient(err error) bool {
	return utilnet.IsProbableEOF(err) || utilnet.IsHTTP2ConnectionLost(err) ||
		apierrors.IsTooManyRequests(err) || apierrors.IsInternalError(err) || apierrors.IsTimeout(err)
}
