package certmanager

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// renewalCheckInterval bounds the time between two checks for renewal. The clock may be set
	// meanwhile, or an operator may put another pair into the directory.
	renewalCheckInterval = time.Minute
	// retryBase and retryLimit bound the backoff after a failed request to the API.
	retryBase, retryLimit = time.Second, time.Minute
	// rejectedBase and rejectedLimit bound the backoff after a denied or failed
	// CertificateSigningRequest. Jitter shortens each delay by up to half.
	rejectedBase, rejectedLimit = 2 * time.Minute, time.Hour
)

// managerConfig configures a manager.
type managerConfig struct {
	what      string // for messages, such as "client certificate"
	store     *Store
	algorithm keyalgorithm.Name // of new keys; default ECDSA-P256
	signer    string
	usage     certificatesv1.KeyUsage // in addition to digital signature
	template  func() *x509.CertificateRequest
	// first is an externally provided pair, used until the store has a newer one. Optional.
	first *tls.Certificate
	// renew enables requesting a new certificate when the current one is due or does not cover the
	// template's names. Otherwise a certificate is requested only if there is no unexpired one.
	renew bool
	// client returns the client for a request. valid reports whether there is an unexpired
	// certificate, with which the request could authenticate.
	client func(valid bool) (kubeapi.CertificateSigningRequests, error)
	// addRemedy adds a remedy for the operator to a request's error. valid is as for client.
	addRemedy func(valid bool, err error) error

	metrics managerMetrics
	log     *slog.Logger
}

// A manager stores one certificate and renews it before it expires:
//
//	none ──► requesting ──► pending ──► issued ──(due, or new names)──► requesting
//	             ▲            │ │
//	             ├────────────┘ └─ denied or failed: backoff, then a new key
//	             └ request deleted or outdated: the same key
//
// The previous certificate remains in use during a renewal. get and state are safe for concurrent
// use.
type manager struct {
	managerConfig
	// available is closed, by newManager or run, once there is a valid certificate.
	available chan struct{}

	mu      sync.Mutex // guards the fields below
	current *tls.Certificate
	since   time.Time // when current was stored; zero if unknown
	lastErr error     // why there is no newer certificate; nil if none is needed
}

// newManager loads the existing certificate, if any.
func newManager(cfg managerConfig) *manager {
	m := &manager{managerConfig: cfg, available: make(chan struct{})}
	m.use(cfg.first, time.Time{})
	pair, err := cfg.store.Current()
	switch {
	case err == nil:
		m.useIfNewer(pair)
	case errors.Is(err, ErrEmptyStore):
		// The first certificate has not been requested yet.
	case m.valid(): // the stored certificate is not needed
		m.log.Warn("certificate directory contains an unusable certificate", "err", err)
	default:
		m.log.Warn("cannot use the stored certificate; requesting a new one", "err", err)
	}
	m.metrics.registerTTL(m)
	return m
}

// useIfNewer switches to a stored pair if it was issued after the current certificate, or if the
// current certificate has expired. The kubeconfig may contain a newer certificate that was issued
// by hand.
func (m *manager) useIfNewer(pair Pair) {
	current := m.get()
	if current != nil && current.Leaf.Equal(pair.Leaf) {
		// The pointer is retained, because a new pointer would make the transport reconnect.
		m.mu.Lock()
		m.since = pair.Since
		m.mu.Unlock()
		return
	}
	if current == nil || expired(current) {
		m.use(pair.Certificate, pair.Since)
		return
	}

	isOlder := pair.Leaf.NotBefore.Before(current.Leaf.NotBefore)
	if !isOlder && !expired(pair.Certificate) {
		m.use(pair.Certificate, pair.Since)
	}
}

func (m *manager) use(c *tls.Certificate, since time.Time) {
	if c == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = c
	m.since = since
	select {
	case <-m.available:
	default:
		if !expired(c) {
			close(m.available)
		}
	}
}

// get returns the current certificate, even if it has expired, or nil if there never was one.
func (m *manager) get() *tls.Certificate {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current
}

// valid reports whether there is an unexpired certificate.
func (m *manager) valid() bool {
	c := m.get()
	return c != nil && !expired(c)
}

func expired(c *tls.Certificate) bool { return !time.Now().Before(c.Leaf.NotAfter) }

// state returns why there is no certificate, or no newer one.
func (m *manager) state() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lastErr != nil {
		return m.lastErr
	}
	if m.current == nil {
		return fmt.Errorf("the %s has not been issued yet", m.what)
	}
	return nil
}

func (m *manager) setLastErr(lastErr error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastErr = lastErr
}

// run requests and renews the certificate until ctx is done.
func (m *manager) run(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil {
		m.refresh()
		if !m.needsRequest() {
			m.setLastErr(nil)
			retry.Sleep(ctx, m.nextCheck())
			continue
		}
		before := m.get()
		err := m.obtain(ctx)
		if ctx.Err() != nil {
			break
		}
		if err == nil && m.needsRequest() {
			// Without a backoff, a signer that drops a name would get requests without pause.
			err = fmt.Errorf("the issued %s does not have all of the node's names, or is already due: check its signer", m.what)
		}
		if err == nil {
			failures = 0
			m.setLastErr(nil)
			m.metrics.renewed(before)
			continue
		}
		if errors.Is(err, errDeleted) || errors.Is(err, errOutdated) {
			m.log.Info("replacing a pending certificate request", "err", err)
		} else {
			m.metrics.failed()
		}
		failures++
		retry.Sleep(ctx, m.backoff(err, failures))
	}
}

// refresh loads a newer pair that an operator has put into the directory.
func (m *manager) refresh() {
	if pair, err := m.store.Current(); err == nil && !expired(pair.Certificate) {
		before := m.get()
		m.useIfNewer(pair)
		if before != nil && before != m.get() {
			m.log.Info("loaded a newer certificate from the directory", "file", m.store.CurrentFile(), "expires", pair.Leaf.NotAfter)
		}
	}
}

// backoff records and logs a failure, and returns the delay before the next attempt.
func (m *manager) backoff(err error, failures int) time.Duration {
	wait := retry.JitteredBackoff(failures, retryBase, retryLimit)
	if _, isRejected := errors.AsType[*rejection](err); isRejected {
		wait = retry.JitteredBackoff(failures, rejectedBase, rejectedLimit)
	}
	m.mu.Lock()
	changed := m.lastErr == nil || m.lastErr.Error() != err.Error()
	m.lastErr = err
	m.mu.Unlock()
	if changed {
		m.log.Warn("cannot obtain a certificate; retrying", "err", err, "backoff", wait)
	}
	return wait
}

// nextCheck returns the time until renewal is due, at most renewalCheckInterval.
func (m *manager) nextCheck() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.renew {
		return renewalCheckInterval
	}
	untilRenewal := time.Until(renewalTime(m.current.Leaf, m.since))
	return max(time.Second, min(renewalCheckInterval, untilRenewal))
}

// needsRequest reports whether a certificate must be requested.
func (m *manager) needsRequest() bool {
	m.mu.Lock()
	current := m.current
	since := m.since
	m.mu.Unlock()
	if current == nil || expired(current) {
		return true
	}
	if !m.renew {
		return false
	}
	if t := m.template(); t != nil && !covers(current.Leaf, t) {
		return true
	}
	return !time.Now().Before(renewalTime(current.Leaf, since))
}

// renewalTime returns the time at 70 to 90 percent of the certificate's lifetime, as upstream. The
// fraction is derived from the certificate, so it is the same after a restart. Signers backdate
// NotBefore, so the lifetime starts at since if that is known.
func renewalTime(leaf *x509.Certificate, since time.Time) time.Time {
	start := leaf.NotBefore
	if since.After(start) && since.Before(leaf.NotAfter) {
		start = since
	}
	h := fnv.New32a()
	_, _ = h.Write(leaf.Raw) // never fails
	fraction := 0.7 + 0.2*float64(h.Sum32())/math.MaxUint32
	return start.Add(time.Duration(fraction * float64(leaf.NotAfter.Sub(start))))
}

// covers reports whether a certificate has all the requested names. It may have more.
func covers(leaf *x509.Certificate, want *x509.CertificateRequest) bool {
	if leaf.Subject.CommonName != want.Subject.CommonName {
		return false
	}
	for _, name := range want.DNSNames {
		if !slices.Contains(leaf.DNSNames, name) {
			return false
		}
	}
	for _, ip := range want.IPAddresses {
		if !slices.ContainsFunc(leaf.IPAddresses, ip.Equal) {
			return false
		}
	}
	return true
}
