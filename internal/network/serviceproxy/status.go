package serviceproxy

import (
	"cmp"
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

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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
	// addresses are the addresses at which other hosts reach this host.
	addresses []netip.Addr
	// balanced has the Services whose load balancer is the host, with the addresses
	// at which all of their ports are served.
	balanced  map[types.NamespacedName][]netip.Addr
	conflicts []conflict
}

func (o outcome) equal(other outcome) bool {
	return slices.Equal(o.addresses, other.addresses) &&
		maps.EqualFunc(o.balanced, other.balanced, slices.Equal) &&
		slices.Equal(o.conflicts, other.conflicts)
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

	// run owns these fields.
	emitted  map[warning]bool
	written  map[types.NamespacedName]statusWrite
	problems []health.Problem // last reported
	recheck  time.Time        // when a backoff or a quiet period ends, or zero

	mu      sync.Mutex
	outcome outcome // guarded by mu
}

func newStatusWriter(cfg Config) *statusWriter {
	return &statusWriter{cfg: cfg, changed: notify.NewSignal(), written: map[types.NamespacedName]statusWrite{}}
}

func (w *statusWriter) set(o outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !o.equal(w.outcome) {
		w.outcome = o
		w.changed.Notify()
	}
}

func (w *statusWriter) run(ctx context.Context) {
	failures := 0
	for {
		var due <-chan time.Time
		if !w.recheck.IsZero() {
			due = time.After(time.Until(w.recheck))
		}
		select {
		case <-ctx.Done():
			return
		case <-w.changed:
		case <-due:
		}
		w.mu.Lock()
		o := w.outcome
		w.mu.Unlock()
		// The status and the events are independent.
		errStatus := w.writeStatus(ctx, o)
		errEvents := w.emitWarnings(ctx, o)
		err := errors.Join(errStatus, errEvents)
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

// writeStatus writes the addresses of each Service whose ports are all served. The
// other Services stay pending.
func (w *statusWriter) writeStatus(ctx context.Context, o outcome) error {
	w.recheck = time.Time{}
	var errs []error
	served := map[types.NamespacedName]bool{}
	for name, addresses := range o.balanced {
		service := w.get(name)
		if service == nil || !w.cfg.isHostBalanced(service) {
			continue
		}
		if families := service.Spec.IPFamilies; len(families) == 1 && families[0] != w.cfg.Network.ipFamily() {
			continue
		}
		served[name] = true
		if err := w.writeAddresses(ctx, name, service, addresses); err != nil {
			errs = append(errs, fmt.Errorf("update the status of Service %s: %w", name, err))
		}
	}

	maps.DeleteFunc(w.written, func(name types.NamespacedName, _ statusWrite) bool { return !served[name] })
	w.reportContention()
	return errors.Join(errs...)
}

// writeAddresses updates the status of one Service, unless the proxy is backing off from another writer.
func (w *statusWriter) writeAddresses(ctx context.Context, name types.NamespacedName, service *v1.Service, addresses []netip.Addr) error {
	last := w.written[name]
	isRepeat := last.isRepeatedBy(service.UID, addresses)
	ingress := w.cfg.Network.ingress(service, addresses)
	if equality.Semantic.DeepEqual(ingress, service.Status.LoadBalancer.Ingress) {
		// The status is correct. Earlier overwrites are forgotten once it has lasted for the quiet period.
		quietUntil := last.at.Add(quietPeriod)
		if last.repeats > 0 && time.Now().Before(quietUntil) {
			w.recheckAt(quietUntil)
		} else {
			w.written[name] = statusWrite{service: service.UID, addresses: addresses}
		}
		return nil
	}

	if service.ResourceVersion == last.replaced {
		return nil // the informer has yet to deliver the last write
	}
	if next := last.nextRepeat(); isRepeat && time.Now().Before(next) {
		last.contested = true
		w.written[name] = last
		w.recheckAt(next)
		return nil
	}

	updated := service.DeepCopy()
	updated.Status.LoadBalancer.Ingress = ingress
	_, err := w.cfg.Client.Services(name.Namespace).UpdateStatus(ctx, updated, metav1.UpdateOptions{})
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil // the informer's event for the newer version leads here again
	}
	if err != nil {
		return err
	}

	write := statusWrite{service: service.UID, replaced: service.ResourceVersion, addresses: addresses, at: time.Now()}
	if isRepeat {
		write.repeats = last.repeats + 1
		write.contested = last.contested
	}
	w.written[name] = write
	return nil
}

func (w *statusWriter) recheckAt(at time.Time) {
	if w.recheck.IsZero() || at.Before(w.recheck) {
		w.recheck = at
	}
}

func (w *statusWriter) reportContention() {
	var problems []health.Problem
	for name, write := range w.written {
		if write.contested {
			problems = append(problems, contentionProblem(name))
		}
	}
	slices.SortFunc(problems, func(a, b health.Problem) int { return cmp.Compare(a.Object.String(), b.Object.String()) })
	if !slices.Equal(problems, w.problems) {
		w.problems = problems
		w.cfg.ReportStatus(problems)
	}
}

// ingress returns a Service's status, with addresses in place of the entries of n's family. The
// entries of the other family are retained, because another proxy writes them. IPv4 comes first.
func (n Network) ingress(service *v1.Service, addresses []netip.Addr) []v1.LoadBalancerIngress {
	var own, other []v1.LoadBalancerIngress
	for _, addr := range addresses {
		own = append(own, v1.LoadBalancerIngress{IP: addr.String(), IPMode: new(v1.LoadBalancerIPModeVIP)})
	}
	for _, entry := range service.Status.LoadBalancer.Ingress {
		addr, err := netip.ParseAddr(entry.IP)
		isOtherFamily := err == nil && addr.Is6() != n.isIPv6()
		isDualStack := len(service.Spec.IPFamilies) > 1
		if isOtherFamily && isDualStack {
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
