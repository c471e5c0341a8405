package runtimehost

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/netwatch"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// rereadInterval is the time between two attempts to read a firewall that was unreadable. The usual cause lasts: nft
// is missing, or older than the nft that has written the rules.
const rereadInterval = 10 * time.Minute

// A networkReconciler repairs the pod network after other software has changed the host's network,
// and reports what it cannot repair. One goroutine at a time uses it.
type networkReconciler struct {
	cfg      Config
	net      podnet.Net
	problems []health.Problem // last reported
	// bridgeIndex is the bridge's interface index, and foreignVeths are those of the veth interfaces of other
	// software, as of the last successful repairPorts.
	bridgeIndex  int
	foreignVeths []int
	detachments  detachments
	// failed is set if the last reconcile had an error. An error is reported only in the second reconcile in
	// a row: a single error is usually a race with a pod that stops or a firewall that reloads.
	failed bool
	// unreadable is set if the last reconcile could not read the host's firewall. That too is reported only in the
	// second reconcile in a row.
	unreadable bool
	// portless is true for the IDs of the sandboxes that are known to have no host ports.
	portless map[string]bool
}

// watchNetwork reconciles the pod network, and again after every change until stop is called.
func (h *Host) watchNetwork(ctx context.Context) (stop func(), err error) {
	watcher, err := netwatch.Open(h.cfg.SubnetIPv6.IsValid())
	if err != nil {
		return nil, err
	}
	r := &networkReconciler{cfg: h.cfg, net: h.net()}
	r.net.Tables = &iptables.Cache{}
	done := r.reconcile(ctx)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { watcher.Run(ctx) })
	wg.Go(func() { r.run(ctx, watcher.Changed(), done) })
	return func() {
		cancel()
		wg.Wait()
	}, nil
}

// run reconciles after each change, and after a backoff while the last reconcile is not done.
func (r *networkReconciler) run(ctx context.Context, changed <-chan struct{}, done bool) {
	attempts := 0
	for {
		var again <-chan time.Time
		if done {
			attempts = 0
			if r.unreadable {
				again = time.After(rereadInterval)
			}
		} else {
			attempts++
			again = time.After(retry.Backoff(attempts, time.Second, maxBackoff))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
		done = r.reconcile(ctx)
	}
}

// reconcile reports false if it must be repeated even without a change.
func (r *networkReconciler) reconcile(ctx context.Context) (done bool) {
	var problems []health.Problem
	failed := false
	check := func(operation string, err error) {
		if err == nil {
			return
		}
		failed = true
		if r.failed {
			problems = append(problems, health.Problem{
				Code:     health.PodNetworkFailed,
				Severity: health.Error,
				Message:  "cannot " + operation + ": " + err.Error(),
				Hint:     "pods may be cut off; the operation is retried",
			})
		}
	}
	changed, err := r.net.Ensure(ctx)
	check("repair the pod network", err)
	if changed && err == nil {
		r.cfg.Log.Warn("repaired the pod network after another process changed it", "bridge", r.cfg.Bridge)
	}

	joined, errZone := hostfirewall.JoinZone(ctx, r.cfg.Bridge)
	check("add the pod bridge to a firewalld zone", errZone)
	if joined {
		r.cfg.Log.Info("added the pod bridge to a firewalld zone", "bridge", r.cfg.Bridge, "to", hostfirewall.Zone)
	}

	pending, err := r.restoreHostPorts(ctx)
	check("restore host ports", err)
	check("update the interfaces of pods", r.updatePods())
	problems = append(problems, r.detachments.problems(r.cfg.Bridge)...)
	conflicts, err := r.conflictingRoutes()
	check("check the host's routes", err)

	inZone := errZone == nil
	blocks, errFirewall := r.blockingRules(ctx, inZone)
	closed, err := r.closedHostPorts(ctx)
	check("check the firewall for host ports", err)
	problems = slices.Concat(problems, conflicts, blocks, closed)
	if errFirewall != nil && r.unreadable {
		problems = append(problems, health.Problem{
			Code:     health.PodNetworkFailed,
			Severity: health.Warning,
			Message:  "cannot read the host's firewall, so the node cannot tell whether it blocks pods: " + errFirewall.Error(),
			Hint:     "if pods have no network, make the firewall accept the interfaces named hf-*; the check needs an nft that is as new as the host's",
		})
	}
	needsSecondRead := errFirewall != nil && !r.unreadable

	if ctx.Err() == nil {
		r.report(problems)
	}
	r.failed = failed
	r.unreadable = errFirewall != nil
	// The kernel sends no notification when a network manager stops managing an interface.
	return !failed && !pending && !needsSecondRead && !r.detachments.recur()
}

// updatePods gives new and running pods the MTU of the uplink, the host's outgoing interface. It also
// attaches running pods to the bridge again.
func (r *networkReconciler) updatePods() error {
	mtu, err := r.net.UplinkMTU()
	if err != nil {
		return err
	}

	conflist, err := r.cfg.conflist(mtu)
	if err != nil {
		return err
	}

	path := r.cfg.conflistFile()
	if old, err := os.ReadFile(path); err != nil || !bytes.Equal(old, conflist) {
		if err := atomicfile.Write(path, conflist, 0o644); err != nil { // containerd watches the directory
			return err
		}
		r.cfg.Log.Info("changed the MTU of pods to the uplink's", "bytes", cmp.Or(mtu, podnet.DefaultMTU))
	}
	return r.repairPorts(mtu)
}

// conflictingRoutes finds the routes of other software that cut pods off.
func (r *networkReconciler) conflictingRoutes() (problems []health.Problem, _ error) {
	conflicts, err := r.net.Conflicts()
	for _, conflict := range conflicts {
		problems = append(problems, health.Problem{
			Code:     health.PodNetworkBlocked,
			Severity: health.Error,
			Message:  conflict,
			Hint:     `run "holdfast down" and start the node with another podCIDR, or with none for a free one`,
		})
	}
	return problems, err
}

// blockingRules finds the firewall rules of other software that cut pods off. inZone is false if the bridge could
// not be added to its firewalld zone.
func (r *networkReconciler) blockingRules(ctx context.Context, inZone bool) (problems []health.Problem, _ error) {
	network := hostfirewall.Network{Bridge: r.cfg.Bridge, Subnets: r.net.Subnets(), Uplink: podnet.Uplink(), Tables: r.net.Tables}
	if len(r.net.AgentPorts) > 0 {
		network.APIPort = r.net.AgentPorts[0]
	}

	blocks, err := hostfirewall.Check(ctx, network)
	for _, b := range blocks {
		hint := b.Remedy()
		if b.Chain.IsFirewalld() && inZone {
			hint = shellword.Remedyf("check the zone of %s: %s", r.cfg.Bridge,
				shellword.Command("firewall-cmd").Flag("--zone", hostfirewall.Zone).Flag("--change-interface", r.cfg.Bridge))
		}
		p := health.Problem{Code: health.PodNetworkBlocked, Severity: health.Error, Message: b.String(), Hint: hint}
		if b.ClosedInterface != "" {
			p.Code, p.Severity, p.Hint = health.PortClosedByFirewall, health.Warning, b.Remedy()
		}
		problems = append(problems, p)
	}
	return problems, err
}

// closedHostPorts finds the host ports of pods that the owner's rules close to all other hosts.
func (r *networkReconciler) closedHostPorts(ctx context.Context) (problems []health.Problem, _ error) {
	for _, subnet := range r.net.Subnets() {
		family := iptables.FamilyOf(subnet.Addr())
		nat, err := r.net.Tables.List(ctx, family, "nat")
		if err != nil {
			return nil, err
		}
		ports := podnet.ForwardedPorts(nat, subnet)
		if len(ports) == 0 {
			continue
		}

		filter, err := r.net.Tables.List(ctx, family, "filter")
		if err != nil {
			return nil, err
		}
		entrances, err := podnet.Entrances(subnet.Addr().Is6())
		if err != nil {
			return nil, err
		}
		inbound := hostfirewall.NewInbound(filter, r.cfg.Bridge, subnet, entrances)
		closed := map[string][]string{}
		for _, p := range ports {
			if rule := inbound.ClosingRule(hostfirewall.Port{Protocol: p.Protocol, Number: p.Number, Endpoints: []netip.AddrPort{p.Pod}}); rule != "" {
				closed[rule] = append(closed[rule], fmt.Sprintf("the hostPort %d/%s", p.Number, strings.ToUpper(p.Protocol)))
			}
		}
		problems = append(problems, hostfirewall.ClosedProblems(family, closed)...)
	}
	return problems, nil
}

func (r *networkReconciler) report(problems []health.Problem) {
	if slices.Equal(problems, r.problems) {
		return
	}
	for _, p := range problems {
		if !slices.Contains(r.problems, p) {
			r.cfg.Log.Warn("the pod network has a problem", "reason", p.Message)
		}
	}
	r.problems = problems
	r.cfg.ReportNetwork(problems)
}

// RemoveIPv6 removes the IPv6 part of the pod network. It must not overlap with Run.
func (h *Host) RemoveIPv6(ctx context.Context) (note string, err error) {
	return h.net().RemoveIPv6(ctx)
}
