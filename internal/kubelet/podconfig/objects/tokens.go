package objects

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
)

// tokens caches service account tokens until they are due for renewal.
type tokens struct {
	client     *kubeapi.Client
	log        *slog.Logger
	checkpoint checkpoint    // optional
	timeout    time.Duration // limit on requests that can fall back to the checkpoint
	mu         *tokensMu
}

type tokensMu struct {
	sync.Mutex
	cached map[checkpointfile.Key]*authenticationv1.TokenRequest
	static map[types.UID]bool // the acquired static pods
}

// clockSlack is the clock skew that the API server tolerates for a token that is not valid yet.
const clockSlack = time.Minute

func newTokens(cfg Config) tokens {
	mu := &tokensMu{cached: map[checkpointfile.Key]*authenticationv1.TokenRequest{}, static: map[types.UID]bool{}}
	return tokens{cfg.Client, cfg.Log, cfg.Checkpoint, cfg.Timeout, mu}
}

// get returns a token. Tokens of static pods are bound to the node and shared by
// the pods of one account.
func (t tokens) get(ctx context.Context, namespace, account string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	key := checkpointfile.TokenKey(namespace, account, request)
	t.mu.Lock()
	cached := t.mu.cached[key]
	t.mu.Unlock()
	now := time.Now()
	isCurrent := cached != nil && now.Before(podvolumes.RefreshAt(cached))
	// A token that is not valid yet was issued before the clock was set back, and is replaced.
	if isCurrent && now.Add(clockSlack).After(podvolumes.IssuedAt(cached)) {
		return cached, nil
	}

	fresh, err := t.create(ctx, namespace, account, request)
	cachedIsValid := cached != nil && now.Before(cached.Status.ExpirationTimestamp.Time)
	switch {
	case err == nil:
	case cachedIsValid && !apierrors.IsNotFound(err):
		t.log.Warn("cannot renew token; using the cached one", "namespace", namespace, "serviceAccount", account, "expires", cached.Status.ExpirationTimestamp.Time, "err", err)
		return cached, nil
	case apierrors.IsNotFound(err):
		return nil, err
	default:
		return t.fromCheckpoint(namespace, account, request, fmt.Errorf("request a token: %w", err))
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for key, old := range t.mu.cached { // evict expired tokens of static and unreleased pods
		if now.After(old.Status.ExpirationTimestamp.Time) {
			delete(t.mu.cached, key)
		}
	}
	t.mu.cached[key] = fresh
	return fresh, nil
}

// create requests a token, with a short timeout if the checkpoint has a token to fall back to.
func (t tokens) create(ctx context.Context, namespace, account string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	if t.checkpoint != nil {
		if _, err := t.checkpoint.Token(namespace, account, request); err == nil {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, t.timeout)
			defer cancel()
		}
	}
	return t.client.ServiceAccounts(namespace).CreateToken(ctx, account, request, metav1.CreateOptions{})
}

// fromCheckpoint returns the stored token if err means that the API server is unavailable.
func (t tokens) fromCheckpoint(namespace, account string, request *authenticationv1.TokenRequest, err error) (*authenticationv1.TokenRequest, error) {
	if t.checkpoint == nil || !unavailable(err) {
		return nil, err
	}
	token, storedErr := t.checkpoint.Token(namespace, account, request)
	if storedErr != nil {
		return nil, joinErrors(err, storedErr)
	}
	return token, nil
}

// addStatic records that a pod uses tokens that are bound to the node.
func (t tokens) addStatic(uid types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.static[uid] = true
}

// forget drops the tokens that a pod may have used. A static pod can return with a service account that has
// been created again, for which the old token is invalid.
func (t tokens) forget(uid types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key := range t.mu.cached {
		if key.Owner() == string(uid) || key.Owner() == "" && t.mu.static[uid] {
			delete(t.mu.cached, key)
		}
	}
	delete(t.mu.static, uid)
}
