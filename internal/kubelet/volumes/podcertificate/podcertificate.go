// Package podcertificate obtains the certificates for podCertificate projections. It generates a
// key, submits a PodCertificateRequest to the signer, and renews the certificate before it expires.
//
// Keys and certificates are stored only in memory. As upstream, after a restart all of them are
// requested again, and a running pod uses its volume's existing files meanwhile. A denied or failed
// request is final for the life of the pod.
//
// Goroutines: Run starts one per projection, which owns its key and stops on Release or with Run's
// context. Only one of them generates a key at a time. All methods are safe for concurrent use.
package podcertificate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	firstRetry = time.Second
	// maxJitter spreads the renewals of certificates that are due at the same time, as upstream.
	maxJitter = 5 * time.Minute
	// overdueAfter is how late a renewal may be before a warning event is emitted, as upstream.
	overdueAfter = 10 * time.Minute
	// renewalCheckInterval is how often to check whether a certificate is due, since the wall clock
	// may jump.
	renewalCheckInterval = time.Minute
)

// Config configures a Manager.
type Config struct {
	Requests func(namespace string) kubeapi.PodCertificateRequests
	Accounts func(namespace string) kubeapi.ServiceAccounts
	Node     string
	// NodeUID returns the node's UID, or an error if the node is not registered yet.
	NodeUID  func(ctx context.Context) (types.UID, error)
	Recorder record.EventRecorder // for pod events
	Log      *slog.Logger
	// MaxRetry is the maximum backoff after API errors. Default 1m.
	MaxRetry time.Duration
}

// A Manager obtains and renews pod certificates.
type Manager struct {
	cfg         Config
	wake        notify.Signal // pending is not empty
	generateKey func(keyType string) (privateKey, error)
	generating  *semaphore.Weighted // held while a key is generated

	mu struct {
		sync.Mutex
		projections map[key]*projection
		turns       map[types.UID]*semaphore.Weighted // by pod
		pending     []*projection                     // projections that Run has not started yet
		subscribers []func(types.UID)
	}
}

// A key identifies one source of one projected volume.
type key struct {
	pod    types.UID
	volume string
	index  int // position in the volume's sources
}

// A projection is the state of one certificate, from the first call of PodCertificate until
// Release:
//
//	requesting ──► waiting ──► issued ──(due)──► requesting
//	                │ │
//	                │ └──► request deleted: requesting
//	                └──► rejected (final)
//
// The previous certificate is served during a renewal. Manager.mu guards the fields below source.
type projection struct {
	key
	owner  *v1.Pod             // the pod that has the volume
	turn   *semaphore.Weighted // held by the one projection of the pod that holds or waits for Manager.generating
	source *v1.PodCertificateProjection

	released bool               // Release has been called for the pod
	cancel   context.CancelFunc // nil until started
	issued   *podvolumes.Certificate
	rejected error // the signer's final rejection, if any
	lastErr  error // the last error since the last success, if any
}

// New returns a Manager. Call Run to start it.
func New(cfg Config) *Manager {
	cfg.MaxRetry = cmp.Or(cfg.MaxRetry, time.Minute)
	m := &Manager{cfg: cfg, wake: notify.NewSignal(), generateKey: generateKey, generating: semaphore.NewWeighted(1)}
	m.mu.projections = map[key]*projection{}
	m.mu.turns = map[types.UID]*semaphore.Weighted{}
	return m
}

// Subscribe registers a function to call whenever a pod's certificate is issued or rejected. The
// function must not block. Call Subscribe before Run.
func (m *Manager) Subscribe(changed func(uid types.UID)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.subscribers = append(m.mu.subscribers, changed)
}

// Run obtains certificates until ctx is done and all its goroutines have returned.
func (m *Manager) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		m.mu.Lock()
		start := m.mu.pending
		m.mu.pending = nil
		for _, p := range start {
			if p.released {
				continue
			}
			projectionCtx, cancel := context.WithCancel(ctx)
			p.cancel = cancel
			work.Go(func() {
				defer cancel()
				m.maintain(projectionCtx, p)
			})
		}
		m.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		}
	}
}

// errPending is returned while the first request is in progress.
var errPending = errors.New("certificate is not issued yet")

// PodCertificate returns the certificate for a source of a pod's projected volume. The first call
// starts issuance, and renewals continue until Release. It does not block: if there is no
// certificate yet, the error says why.
func (m *Manager) PodCertificate(_ context.Context, pod *v1.Pod, volume string, index int) (*podvolumes.Certificate, error) {
	source, err := sourceOf(pod, volume, index)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	k := key{pod.UID, volume, index}
	p := m.mu.projections[k]
	if p == nil {
		if m.mu.turns[pod.UID] == nil {
			m.mu.turns[pod.UID] = semaphore.NewWeighted(1)
		}
		p = &projection{key: k, owner: pod, turn: m.mu.turns[pod.UID], source: source}
		m.mu.projections[k] = p
		m.mu.pending = append(m.mu.pending, p)
		m.wake.Notify()
	}
	switch {
	case p.rejected != nil:
		return nil, p.rejected
	case p.issued != nil:
		return p.issued, nil
	}
	return nil, fmt.Errorf("signer %s: %w", source.SignerName, cmp.Or(p.lastErr, errPending))
}

func sourceOf(pod *v1.Pod, volume string, index int) (*v1.PodCertificateProjection, error) {
	i := slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == volume })
	if i >= 0 && pod.Spec.Volumes[i].Projected != nil {
		sources := pod.Spec.Volumes[i].Projected.Sources
		if index < len(sources) && sources[index].PodCertificate != nil {
			return sources[index].PodCertificate, nil
		}
	}
	return nil, fmt.Errorf("volume %q has no podCertificate at source index %d", volume, index)
}

// Release forgets the certificates of a pod.
func (m *Manager) Release(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.turns, uid)
	for k, p := range m.mu.projections {
		if k.pod != uid {
			continue
		}
		p.released = true
		if p.cancel != nil {
			p.cancel()
		}
		delete(m.mu.projections, k)
	}
}

// maintain issues and renews a certificate until ctx is done or the signer rejects a request.
func (m *Manager) maintain(ctx context.Context, p *projection) {
	log := m.cfg.Log.With("pod", p.owner.Namespace+"/"+p.owner.Name, "volume", p.volume)
	stopWarning := func() {}
	defer func() { stopWarning() }()
	var next privateKey // kept across failed attempts, because an RSA key costs seconds of CPU time
	for failures := 0; ctx.Err() == nil; {
		got, err := m.issue(ctx, p, &next)
		var denial *rejection
		switch {
		case ctx.Err() != nil:
			return
		case errors.As(err, &denial):
			log.Warn("signer rejected the pod certificate request", "err", err)
			m.cfg.Recorder.Eventf(p.owner, v1.EventTypeWarning, denial.kind, "%s", denial.Error())
			m.set(p, func() { p.rejected = denial })
			return
		case err != nil:
			failures++
			if failures == 1 {
				log.Warn("cannot obtain pod certificate; retrying", "err", err)
			}
			m.mu.Lock()
			p.lastErr = err // no notification: the volume manager retries on its own
			m.mu.Unlock()
			retry.Sleep(ctx, retry.JitteredBackoff(failures, firstRetry, m.cfg.MaxRetry))
			continue
		}
		failures = 0
		next = privateKey{}
		stopWarning()
		stopWarning = m.scheduleWarnings(p, got)
		m.set(p, func() {
			p.issued = &got.Certificate
			p.lastErr = nil
		})
		sleepUntil(ctx, got.refresh.Add(jitter(p.key)))
	}
}

// sleepUntil waits until the wall clock reaches due or ctx is done. It sleeps in short steps,
// because the wall clock may jump.
func sleepUntil(ctx context.Context, due time.Time) {
	for {
		left := time.Until(due)
		if left <= 0 {
			return
		}
		if !retry.Sleep(ctx, min(left, renewalCheckInterval)) {
			return
		}
	}
}

// set applies change under the lock and notifies the subscribers.
func (m *Manager) set(p *projection, change func()) {
	m.mu.Lock()
	change()
	subscribers := slices.Clone(m.mu.subscribers)
	m.mu.Unlock()
	for _, changed := range subscribers {
		changed(p.pod)
	}
}

// scheduleWarnings schedules warning events for when a certificate's renewal is overdue and when it expires.
// stop cancels them.
func (m *Manager) scheduleWarnings(p *projection, c issued) (stop func()) {
	late := time.AfterFunc(time.Until(c.refresh.Add(overdueAfter)), func() {
		m.cfg.Recorder.Event(p.owner, v1.EventTypeWarning, "CertificateOverdueForRefresh", "PodCertificate refresh overdue")
	})
	expired := time.AfterFunc(time.Until(c.expires), func() {
		m.cfg.Recorder.Event(p.owner, v1.EventTypeWarning, "CertificateExpired", "PodCertificate expired")
	})
	return func() {
		late.Stop()
		expired.Stop()
	}
}

// jitter returns the delay added to a projection's renewal time. It is derived from the key, so it
// is stable across restarts.
func jitter(k key) time.Duration {
	hash := fnv.New32a()
	fmt.Fprintf(hash, "%s/%s/%d", k.pod, k.volume, k.index)
	return time.Duration(hash.Sum32()) * time.Second / 1000 % maxJitter
}
