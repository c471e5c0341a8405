package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

var errStalled = fmt.Errorf("the server has sent nothing for %v", StallTimeout)

// Download sends a request, and passes the body of a response with the status 200 to read. It fails if the
// server sends nothing for StallTimeout.
func Download(client *http.Client, req *http.Request, read func(io.Reader) error) error {
	ctx, abandon := context.WithCancelCause(req.Context())
	defer abandon(nil)
	stall := time.AfterFunc(StallTimeout, func() { abandon(errStalled) })
	defer stall.Stop()

	resp, err := client.Do(req.WithContext(ctx))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return RetryAfter(errors.New(resp.Status), resp.Header.Get("Retry-After"))
	}
	err = read(watchedReader{resp.Body, stall})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// A watchedReader gives each read the whole StallTimeout.
type watchedReader struct {
	io.Reader
	stall *time.Timer
}

func (r watchedReader) Read(p []byte) (int, error) {
	r.stall.Reset(StallTimeout)
	return r.Reader.Read(p)
}

// Watch applies StallTimeout to a download of another process. It polls the bytes that the process has read,
// and returns an error once they stop growing. It returns nil when ctx is done, or if they cannot be counted.
func Watch(ctx context.Context, bytesRead func() (uint64, error)) error {
	const (
		interval = 5 * time.Second
		// noise is more than a waiting process reads for its own housekeeping within StallTimeout.
		noise = 4 << 10
	)
	var last uint64
	progressed := time.Now()
	for retry.Sleep(ctx, interval) {
		n, err := bytesRead()
		switch {
		case err != nil:
			return nil
		case n > last+noise:
			last = n
			progressed = time.Now()
		case time.Since(progressed) >= StallTimeout:
			return errStalled
		}
	}
	return nil
}

// A Gate enforces Retry-After for several callers that each have their own backoff. The zero value is ready,
// and safe for concurrent use.
type Gate struct {
	closed sync.Map // a closure for each busy server
}

type closure struct {
	err   error
	until time.Time
}

// Do returns the result of call. During a delay that the server has requested, it repeats the last error instead.
func (g *Gate) Do(server string, call func() error) error {
	value, _ := g.closed.Load(server)
	if c, ok := value.(closure); ok && time.Now().Before(c.until) {
		return c.err
	}
	err := call()
	if delay := Delay(err, 1, 0, 0); delay > 0 {
		until := time.Now().Add(delay)
		err = fmt.Errorf("%w (at the server's request, no attempt before %s)", err, until.Format(time.TimeOnly))
		g.closed.Store(server, closure{err, until})
	}
	return err
}
