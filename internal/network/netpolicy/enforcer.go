package netpolicy

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	networkinginformers "k8s.io/client-go/informers/networking/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Config configures an Enforcer. All fields are required.
type Config struct {
	// ID identifies the instance, and Bridge is the name of its pods' bridge.
	ID, Bridge string
	// Subnets are the pods' subnets, IPv4 first.
	Subnets []netip.Prefix
	// API is the API server's socket on the bridge, and APIClusterIP the address of its Service.
	API          netip.AddrPort
	APIClusterIP netip.Addr
	Client       kubernetes.Interface
	// APIFailed reports, when Run starts, whether the API will not serve.
	APIFailed func() bool
	Runtime   Runtime
	// PortOf returns the name of a sandbox's port of the bridge, or "" if it has none.
	PortOf func(sandboxID string) string
	// Report receives the reason why the policies are not applied, or nil once they are.
	Report func(error)
	// ReportGuard receives the reason why a pod can use another pod's address, or nil.
	ReportGuard func(error)
	Log         *slog.Logger
}

// An Enforcer syncs the kernel's rules with the NetworkPolicies. Its methods may be called
// concurrently.
type Enforcer struct {
	cfg      Config
	informer cache.SharedIndexInformer
	changed  notify.Signal
	ready    chan struct{}
	syncing  atomic.Bool // whether the sync loop runs

	// The sync loop owns these.
	session     *session // nil without policies
	tableAbsent bool     // whether the nftables tables are known to be absent

	mu        sync.Mutex // guards the fields below
	dns       netip.AddrPort
	manifests []*networkingv1.NetworkPolicy
	next      *round // the sync that starts next
}

// A round is one sync. Callers of syncNow wait for it.
type round struct {
	done chan struct{}
	err  error // set before done is closed
}

// New returns an Enforcer.
func New(cfg Config) (*Enforcer, error) {
	e := &Enforcer{
		cfg: cfg, changed: notify.NewSignal(), ready: make(chan struct{}), next: &round{done: make(chan struct{})},
		informer: networkinginformers.NewNetworkPolicyInformer(cfg.Client, metav1.NamespaceAll, 0, nil),
	}
	_, err := e.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { e.changed.Notify() },
		UpdateFunc: func(_, _ any) { e.changed.Notify() },
		DeleteFunc: func(any) { e.changed.Notify() },
	})
	return e, err
}

// SetDNS sets the socket to which the pods' DNS queries are redirected.
func (e *Enforcer) SetDNS(socket netip.AddrPort) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.dns = socket
	e.changed.Notify()
}

// SetManifests sets the policies of the manifest directory, with the API's defaults. Each applies while
// the API has no policy of the same name, because a static pod may start before the applier has created it.
func (e *Enforcer) SetManifests(policies []*networkingv1.NetworkPolicy) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.manifests = policies
	e.changed.Notify()
}

// policies returns all policies, sorted by namespace and name.
func (e *Enforcer) policies() []*networkingv1.NetworkPolicy {
	byName := map[string]*networkingv1.NetworkPolicy{}
	e.mu.Lock()
	for _, policy := range e.manifests {
		byName[cache.MetaObjectToName(policy).String()] = policy
	}
	e.mu.Unlock()
	for _, obj := range e.informer.GetStore().List() {
		policy := obj.(*networkingv1.NetworkPolicy)
		byName[cache.MetaObjectToName(policy).String()] = policy
	}
	var sorted []*networkingv1.NetworkPolicy
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		sorted = append(sorted, byName[name])
	}
	return sorted
}

// Ready is closed once pods may start.
func (e *Enforcer) Ready() <-chan struct{} { return e.ready }

// Run syncs the rules until ctx is done, and leaves them in place. The bridge must exist. Failures
// are retried and reported.
//
// Without an API it applies the manifest directory's policies alone, unless the kernel has the rules
// of an earlier run: those rules may protect running pods by policies that are now unknown.
func (e *Enforcer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if !e.cfg.APIFailed() {
		wg.Go(func() { e.informer.RunWithContext(ctx) })
		if !cache.WaitFor(ctx, "", e.informer.HasSyncedChecker()) {
			return nil
		}
	} else if tableExists(e.cfg.ID) {
		close(e.ready)
		<-ctx.Done()
		return nil
	}
	e.syncing.Store(true)
	close(e.ready)
	e.syncLoop(ctx)
	return nil
}

func (e *Enforcer) syncLoop(ctx context.Context) {
	defer e.stopSession()
	failures := 0
	for {
		err := e.runRound(ctx)
		if ctx.Err() != nil {
			return
		}
		var again <-chan time.Time
		if err == nil {
			failures = 0
		} else {
			failures++
			delay := retry.Backoff(failures, 200*time.Millisecond, 30*time.Second)
			e.cfg.Log.Warn("cannot apply NetworkPolicies", "err", err, "backoff", delay)
			again = time.After(delay)
		}
		// The first failure is not reported, because it is usually a race with a firewall that reloads.
		if failures != 1 {
			e.cfg.Report(err)
		}
		var hostChanged <-chan struct{}
		if e.session != nil && err == nil {
			hostChanged = e.session.hostChanged
		}
		select {
		case <-ctx.Done():
			return
		case <-e.changed:
		case <-hostChanged:
		case <-again:
		}
	}
}

func (e *Enforcer) runRound(ctx context.Context) error {
	e.mu.Lock()
	current := e.next
	dns := e.dns
	e.next = &round{done: make(chan struct{})}
	e.mu.Unlock()
	defer close(current.done)
	current.err = e.sync(ctx, dns)
	return current.err
}

func (e *Enforcer) sync(ctx context.Context, dns netip.AddrPort) (err error) {
	policies := e.policies()
	if len(policies) == 0 {
		if !e.tableAbsent {
			err = Remove(e.cfg.ID)
			e.tableAbsent = err == nil
		}
		e.stopSession()
		return err
	}
	if e.session == nil {
		e.session, err = startSession(ctx, e.cfg, e.changed.Notify)
		if err != nil {
			return err
		}
	}
	e.tableAbsent = false
	return e.session.sync(ctx, policies, dns)
}

func (e *Enforcer) stopSession() {
	if e.session != nil {
		e.session.stop()
		e.cfg.ReportGuard(nil)
		e.session = nil
	}
}

// syncNow returns the result of a sync that starts after the call.
func (e *Enforcer) syncNow(ctx context.Context) error {
	e.mu.Lock()
	next := e.next
	e.mu.Unlock()
	e.changed.Notify()
	select {
	case <-next.done:
		return next.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
