package listwatch

import (
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A Backoff returns the delay after consecutive failures, of which err is the last.
type Backoff func(failures int, err error) time.Duration

// QuickBackoff grows from 0.2 s to between 5 and 10 s. It suits a watch whose delay a user notices,
// and an API server that has few clients.
func QuickBackoff(failures int, err error) time.Duration {
	return max(retry.JitteredBackoff(failures, 200*time.Millisecond, 10*time.Second), retryAfter(err))
}

// ClusterBackoff grows from about a second to between 30 and 60 s, as that of client-go's reflector
// does. It suits the watches of which a cluster has thousands.
func ClusterBackoff(failures int, err error) time.Duration {
	return max(retry.JitteredBackoff(failures, 1600*time.Millisecond, time.Minute), retryAfter(err))
}

// maxRetryAfter limits the delay that a server or a proxy can request.
const maxRetryAfter = 5 * time.Minute

// retryAfter returns between one and two times the delay that the server has requested, or zero.
// The jitter spreads the retries, because an overloaded server requests the same delay of all its clients.
func retryAfter(err error) time.Duration {
	seconds, ok := apierrors.SuggestsClientDelay(err)
	if !ok {
		return 0
	}
	requested := min(time.Duration(seconds)*time.Second, maxRetryAfter)
	return retry.Jitter(2 * requested)
}
