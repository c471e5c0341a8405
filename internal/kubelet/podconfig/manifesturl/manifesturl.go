// Package manifesturl polls a URL for pod manifests and, on every change, publishes the full set of
// active documents and problems.
//
// No pod leaves the set by accident. A pod is removed only when it is missing from a complete 200
// response that contains at least one valid document or an explicit empty list. An empty, truncated or
// garbled body, a web page, a server or network error and a bad signature remove nothing. Neither
// does a restart, because a state file, the only file that the package writes, contains the last valid
// documents.
//
// The set is unknown until the first response, in this run or an earlier one, and the receiver must
// not remove anything until then.
//
// The pure function [fold] makes the decisions. Run owns all state in one goroutine and calls
// Publish from it. State is safe for concurrent use.
package manifesturl

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	initialBackoff = time.Second     // backoff after the first failure
	maxRetryAfter  = time.Hour       // limit on Retry-After
	maxBackoff     = 5 * time.Minute // limit on the backoff, unless the period is longer
	startupTimeout = 2 * time.Second // timeout of the first request if saved documents are available
)

// A Set is the full content of the URL. The receiver may retain it but must not modify it.
type Set struct {
	// Documents are the active pods, at most one per key, ordered by line. Their File is the URL
	// without credentials.
	Documents []manifest.Document
	// Problems have their Since set. A problem without a line concerns the URL as a whole.
	Problems []manifest.Problem
	// Known is false until the first response, in this run or in one recorded in the state file.
	Known bool
	// Kept lists the active documents that the last response did not provide in valid form, or all
	// of them if the last request failed.
	Kept []manifest.Key
}

func (s Set) equal(o Set) bool {
	return s.Known == o.Known &&
		slices.EqualFunc(s.Documents, o.Documents, manifest.Document.Equal) &&
		slices.Equal(s.Problems, o.Problems) &&
		slices.Equal(s.Kept, o.Kept)
}

// A State is the latest set and the health of the source.
type State struct {
	Set
	// Address is the URL without credentials.
	Address string
	// Failed is the reason why the last request failed or its response may be truncated, and Since
	// is when that began. Both are zero otherwise.
	Failed string
	Since  time.Time
	// Restored is set while the documents come from the state file because the URL has not
	// responded since startup.
	Restored bool
	// LastGood is the time of the last valid response, or zero if there has been none. After a
	// restart it is when the documents last changed.
	LastGood time.Time
	// ETag is the entity tag of the last valid response, if any.
	ETag string
}

// Config configures a URL.
type Config struct {
	Source Source
	// Node seeds the jitter that spreads the requests of many nodes.
	Node string
	// StateFile, if set, persists the last valid documents across restarts. Its directory must
	// exist. It is written with mode 0600.
	StateFile string
	// Parser decodes the responses.
	Parser *manifest.Parser
	// Check, if set, returns further problems of a parsed document.
	Check func(d manifest.Document) []manifest.Problem
	// Log receives one line when a problem appears and one when it is resolved.
	Log *slog.Logger
	// Metrics registers the collectors. It may be nil.
	Metrics prometheus.Registerer
	// Publish receives every changed set. It should not block, because it delays the next request.
	Publish func(ctx context.Context, s Set)
}

// A URL polls one URL.
type URL struct {
	cfg     Config
	log     *slog.Logger
	address string
	get     func(ctx context.Context, cached validators) (response, error)
	metrics *metrics

	// Owned by Run.
	state      state
	published  bool              // Publish has been called
	validators validators        // the last response's validators; zero if that response had a problem
	parsed     [sha256.Size]byte // hash of the response that state reflects
	failures   int               // number of consecutive failed requests
	requests   int               // number of requests; seeds the jitter
	keySum     [sha256.Size]byte // hash of the public key file
	saved      []byte            // the state file's last written content, without the time of writing

	mu struct {
		sync.Mutex
		state State
	}
}

// New returns a poller of cfg.Source, which must have passed [Source.Check]. It starts nothing.
func New(cfg Config) (*URL, error) {
	to, err := parseTarget(cfg.Source.URL)
	if err != nil {
		return nil, err
	}
	c := &client{source: cfg.Source, target: to}
	u := &URL{
		cfg:     cfg,
		address: to.address,
		log:     cfg.Log.With("url", to.address),
		get:     c.get,
		metrics: newMetrics(cfg.Metrics),
	}
	u.mu.state.Address = to.address
	return u, nil
}

// State returns the current state.
func (u *URL) State() State {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.mu.state
}

// Run polls until ctx is done and then returns nil. It fails if the state file was written by a
// newer release, whose data it would otherwise overwrite.
func (u *URL) Run(ctx context.Context) error {
	if err := u.restore(); err != nil {
		return err
	}
	timeout := u.cfg.Source.timeout()
	if u.state.known {
		timeout = min(timeout, startupTimeout) // do not delay the saved pods for long
	}
	delay := u.poll(ctx, timeout)
	for retry.Sleep(ctx, delay) {
		delay = u.poll(ctx, u.cfg.Source.timeout())
	}
	return nil
}

// poll sends one request, then saves and publishes the result. It returns the delay before the next
// request.
func (u *URL) poll(ctx context.Context, timeout time.Duration) time.Duration {
	u.requests++
	next, err := u.next(ctx, timeout)
	if ctx.Err() != nil {
		return 0 // cancellation is not a server failure
	}

	u.failures++
	if err == nil {
		u.failures = 0
	}
	u.metrics.count(err)
	u.report(u.state.set, next.set)
	changed := !u.published || !next.set.equal(u.state.set)
	u.state = next
	if err == nil {
		u.save()
	}

	u.updateState()
	if changed {
		u.published = true
		u.metrics.observe(next.set)
		u.cfg.Publish(ctx, next.set)
	}
	return u.delay(err)
}

// next returns the state after one request, and the request's error.
func (u *URL) next(ctx context.Context, timeout time.Duration) (state, error) {
	u.checkKeyRotation()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := u.get(ctx, u.validators)
	if err != nil {
		return u.requestFailed(err), err
	}
	if r.unchanged {
		return u.state.unchanged(time.Now()), nil
	}

	next := u.state.unchanged(time.Now())
	sum := sha256.Sum256(slices.Concat(r.body, r.signature))
	if sum != u.parsed {
		body, err := u.parse(r)
		if err != nil {
			return u.requestFailed(err), err
		}
		u.parsed = sum
		next = fold(u.state, body, time.Now())
	}

	u.validators = validators{}
	// A response with problems is requested again in full. Problems are not saved, so a 304 after a
	// restart would hide them.
	if len(next.problems) == 0 {
		u.validators = r.validators
	}
	return next, nil
}

// checkKeyRotation forces an unconditional request after the public keys change, so that the active
// documents are verified with the new keys.
func (u *URL) checkKeyRotation() {
	data, err := u.cfg.Source.keyFile()
	if err != nil {
		return // the request reports the error
	}
	if sum := sha256.Sum256(data); sum != u.keySum {
		u.keySum = sum
		u.validators = validators{}
	}
}

// requestFailed returns the state after a failed request.
func (u *URL) requestFailed(err error) state {
	f := manifest.Problem{File: u.address, Reason: manifest.ReasonUnreadable, Message: err.Error(), Hint: "keeping the last valid version"}
	if why, ok := errors.AsType[*failure](err); ok && why.hint != "" {
		f.Hint = why.hint + "; keeping the last valid version"
	}
	if !u.state.known {
		f.Message = "has never responded: " + f.Message
	}
	return u.state.requestFailed(f, time.Now())
}

// delay returns the time until the next request: the period after a success, and otherwise an
// exponential backoff or the server's Retry-After, whichever is longer.
func (u *URL) delay(err error) time.Duration {
	period := u.cfg.Source.period()
	if err == nil {
		return u.jitter(period)
	}
	longest := max(period, min(10*period, maxBackoff))
	shortest := min(initialBackoff, period)
	backoff := retry.Backoff(u.failures, shortest, longest)
	delay := u.jitter(backoff)
	if why, ok := errors.AsType[*failure](err); ok {
		delay = max(delay, why.wait)
	}
	return delay
}

// jitter varies a delay by up to 10% so that nodes do not poll in step. It is derived from the node
// name and request count, and so is reproducible.
func (u *URL) jitter(delay time.Duration) time.Duration {
	seed := binary.BigEndian.AppendUint64([]byte(u.cfg.Node), uint64(u.requests))
	sum := sha256.Sum256(seed)
	top53Bits := binary.BigEndian.Uint64(sum[:]) >> 11
	fraction := float64(top53Bits) / (1 << 53) // 0 to 1
	return time.Duration(float64(delay) * (0.9 + 0.2*fraction))
}

// updateState updates the value that State returns.
func (u *URL) updateState() {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := &u.mu.state
	s.Set = u.state.set
	s.ETag = u.validators.ETag
	s.Failed, s.Since = u.state.failed()
	if u.state.outage == nil {
		s.Restored = false
	}
	if s.Failed == "" {
		s.LastGood = time.Now()
		u.metrics.setLastResponse(s.LastGood)
	}
}

// report logs new and resolved problems.
func (u *URL) report(before, now Set) {
	for _, f := range now.Problems {
		if !slices.ContainsFunc(before.Problems, manifest.SameAs(f)) {
			u.log.Warn("invalid manifest URL response; keeping the last valid version", "problem", f.String())
		}
	}
	for _, f := range before.Problems {
		if !slices.ContainsFunc(now.Problems, manifest.SameAs(f)) {
			u.log.Info("manifest URL problem resolved", "problem", f.String())
		}
	}
}
