// Package remote has the rule for calls to outside services, such as a git server or a chat: a call that
// makes no progress is abandoned, and a failed call is repeated with backoff and jitter, but not before the
// server's Retry-After.
package remote

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// StallTimeout is how long a download may receive nothing.
const StallTimeout = 2 * time.Minute

// DownloadTimeout is how long a download may take while it makes progress.
const DownloadTimeout = 30 * time.Minute

// maxRetryAfter bounds the delay that a server may request, because its clock or the host's may be wrong.
const maxRetryAfter = time.Hour

// A busyError is a failure after which the server has requested a delay.
type busyError struct {
	error
	delay time.Duration
}

func (e *busyError) Unwrap() error { return e.error }

// RetryAfter attaches the Retry-After header of a response to its error, for [Delay]. It ignores an empty or
// invalid header.
func RetryAfter(err error, header string) error {
	var delay time.Duration
	if seconds, errSeconds := strconv.ParseUint(header, 10, 32); errSeconds == nil {
		delay = time.Duration(seconds) * time.Second
	} else if date, errDate := http.ParseTime(header); errDate == nil {
		delay = time.Until(date)
	}
	if err == nil || delay <= 0 {
		return err
	}
	return &busyError{err, min(delay, maxRetryAfter)}
}

// Delay returns how long to wait after a call to an outside service has failed with err. That is the
// [retry.JitteredBackoff], but at least the time that the server has requested, lengthened by up to a quarter.
func Delay(err error, attempt int, base, limit time.Duration) time.Duration {
	delay := retry.JitteredBackoff(attempt, base, limit)
	if busy, ok := errors.AsType[*busyError](err); ok {
		return max(delay, busy.delay+rand.N(busy.delay/4+1))
	}
	return delay
}
