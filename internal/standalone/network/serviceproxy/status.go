package serviceproxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The reasons of the proxy's events.
const (
	reasonPortConflict   = "PortConflict"
	reasonLoadBalancerIP = "LoadBalancerIPUnavailable"
)

func (c conflict) reason() string {
	if c.noAddress {
		return reasonLoadBalancerIP
	}
	return reasonPortConflict
}

// An outcome is the part of a sync's result that the API shows. It is immutable.
type outcome struct {
	addresses []netip.Addr
	// balanced has the Services whose load balancer is the host, with the addresses
	// at which all of their ports are served.
	balanced  map[types.NamespacedName][]netip.Addr
	conflicts []conflict
}

// A warning is an event that is emitted once for as long as its cause lasts.
type warning struct {
	service         types.UID
	reason, message string
}

// A statusWriter publishes the outcome of syncs as Service status and events.
type statusWriter struct {
	cfg     Config
	changed notify.Signal
	emitted map[warning]bool

	mu      sync.Mutex
	outcome outcome // guarded by mu
}

func newStatusWriter(cfg Config) *statusWriter {
	return &statusWriter{cfg: cfg, changed: notify.NewSignal()}
}

func (w *statusWriter) set(o outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(o.addresses, w.outcome.addresses) || !maps.EqualFunc(o.balanced, w.outcome.balanced, slices.Equal) || !slices.Equal(o.conflicts, w.outcome.conflicts) {
		w.outcome = o
		w.changed.Notify()
	}
}

func (w *statusWriter) run(ctx context.Context) {
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-w.changed:
		}
		w.mu.Lock()
		o := w.outcome
		w.mu.Unlock()
		err := errors.Join(w.writeStatus(ctx, o), w.emitWarnings(ctx, o))
		if err == nil || ctx.Err() != nil {
			failures = 0
			continue
		}
		failures++
		delay := retry.Backoff(failures, 200*time.Millisecond, time.Minute)
		w.cfg.Log.Warn("cannot update the status of Services", "err", err, "backoff", delay)
		retry.Sleep(ctx, delay)
		w.changed.Notify()
	}
}

// writeStatus gives its addresses to each Service whose ports are all
// served. The others stay pending.
func (w *statusWriter) writeStatus(ctx context.Context, o outcome) error {
	var errs []error
	for name, addresses := range o.balanced {
		service := w.get(name)
		if service == nil || !w.cfg.isHostBalanced(service) || len(service.Spec.IPFamilies) == 1 && service.Spec.IPFamilies[0] != w.cfg.Network.ipFamily() {
			continue
		}
		ingress := w.cfg.Network.ingress(service, addresses)
		if equality.Semantic.DeepEqual(ingress, service.Status.LoadBalancer.Ingress) {
			continue
		}
		service = service.DeepCopy()
		service.Status.LoadBalancer.Ingress = ingress
		_, err := w.cfg.Client.Services(name.Namespace).UpdateStatus(ctx, service, metav1.UpdateOptions{})
		// After a conflict, the informer's event for the newer version leads here again.
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("update the status of Service %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// ingress returns a Service's status with addresses in place of those of n's
// family. The other family's belong to its own proxy, and IPv4 comes first.
func (n Network) ingress(service *v1.Service, addresses []netip.Addr) []v1.LoadBalancerIngress {
	var own, other []v1.LoadBalancerIngress
	for _, addr := range addresses {
		own = append(own, v1.LoadBalancerIngress{IP: addr.String(), IPMode: new(v1.LoadBalancerIPModeVIP)})
	}
	for _, entry := range service.Status.LoadBalancer.Ingress {
		if addr, err := netip.ParseAddr(entry.IP); err == nil && addr.Is6() != n.isIPv6() && len(service.Spec.IPFamilies) > 1 {
			other = append(other, entry)
		}
	}
	if n.isIPv6() {
		return append(other, own...)
	}
	return append(own, other...)
}

func (w *statusWriter) emitWarnings(ctx context.Context, o outcome) error {
	var errs []error
	current := map[warning]bool{}
	warn := func(service *v1.Service, reason, message string) {
		key := warning{service.UID, reason, message}
		if !w.emitted[key] && !current[key] {
			if err := w.emit(ctx, service, reason, message); err != nil {
				errs = append(errs, err)
				return
			}
		}
		current[key] = true
	}
	for _, c := range o.conflicts {
		if service := w.get(c.service); service != nil {
			warn(service, c.reason(), c.message)
		}
	}
	w.emitted = current
	return errors.Join(errs...)
}

// get returns nil for a Service that has been deleted since the sync.
func (w *statusWriter) get(name types.NamespacedName) *v1.Service {
	service, _ := w.cfg.Services.Lister().Services(name.Namespace).Get(name.Name)
	return service
}

func (w *statusWriter) emit(ctx context.Context, service *v1.Service, reason, message string) error {
	now := metav1.Now()
	_, err := w.cfg.Client.Events(service.Namespace).Create(ctx, &v1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("%s.%x", service.Name, now.UnixNano())},
		InvolvedObject: v1.ObjectReference{APIVersion: "v1", Kind: "Service", Namespace: service.Namespace, Name: service.Name, UID: service.UID},
		Type:           v1.EventTypeWarning, Reason: reason, Message: message,
		Source:         v1.EventSource{Component: "service-proxy", Host: w.cfg.NodeName},
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}, metav1.CreateOptions{})
	if err != nil && !apierrors.HasStatusCause(err, v1.NamespaceTerminatingCause) {
		return fmt.Errorf("create an event for Service %s/%s: %w", service.Namespace, service.Name, err)
	}
	return nil
}

// HostAddress returns the first address at which other hosts reach node ports and load balancers,
// or the zero address if none is known.
func (p *Proxy) HostAddress() netip.Addr {
	p.status.mu.Lock()
	defer p.status.mu.Unlock()
	if len(p.status.outcome.addresses) == 0 {
		return netip.Addr{}
	}
	return p.status.outcome.addresses[0]
}
