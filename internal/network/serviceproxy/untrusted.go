package serviceproxy

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/portchoice"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/nodegroup"
)

// This file keeps the node's own connections away from the ports that limited users have chosen.
//
// The node acts as an administrator on what it downloads, and sends credentials and backups. So its connections,
// which the kernel recognizes by package nodegroup, pass through chains of their own that have only the trusted
// exposures. For the node, an untrusted exposure does not exist: a connection reaches whatever else has that address
// and port, or is refused. No timing matters, because a port's trust is written in the same transaction as its rules.

// bypassReportTime is how long a connection that has bypassed a Service is reported. It exceeds the backoff of the
// node's clients, so the problem lasts for as long as they retry.
const bypassReportTime = time.Hour

// ownConnection matches the packets of the node's processes.
var ownConnection = fmt.Sprintf("-m owner --gid-owner %d --suppl-groups", nodegroup.GID)

// probeChain exists only during checkOwnConnections.
var probeChain = chain{"nat", "PROBE"}

// checkOwnConnections returns why the firewall cannot recognize the node's connections, or nil.
func (n Network) checkOwnConnections(ctx context.Context) error {
	if !nodegroup.IsMember() {
		return fmt.Errorf("the agent may not join the group %d", nodegroup.GID)
	}
	const input = "*nat\n:%[1]s - [0:0]\n-A %[1]s %[2]s\nCOMMIT\n*nat\n:%[1]s - [0:0]\n-X %[1]s\nCOMMIT\n"
	if err := n.family().Restore(ctx, fmt.Sprintf(input, n.chainPrefix()+probeChain.name, ownConnection)); err != nil {
		return fmt.Errorf("the firewall needs the module xt_owner and iptables 1.8.4: %w", err)
	}
	return nil
}

// A bypass is the last reading of a rule from addBypassCounter.
type bypass struct {
	count uint64
	// last is when the count was last seen to rise, or the zero value.
	last time.Time
}

// readBypasses updates the bypasses from the kernel's counters. It does nothing while all ports are trusted.
func (s *syncer) readBypasses(ctx context.Context) {
	if len(s.firewall.applied[bypassed]) == 0 {
		s.bypasses = nil
		return
	}
	network := s.cfg.Network
	listing, err := network.family().Run(ctx, bypassed.table, "-v", "-S", network.chainPrefix()+bypassed.name)
	if err != nil {
		s.cfg.Log.Warn("cannot read the counters of untrusted ports", "err", err)
		return
	}
	s.bypasses = nextBypasses(s.bypasses, iptables.Parse(listing).Rules, time.Now())
}

// nextBypasses returns the bypasses after a listing of their chain. A counter returns to zero whenever the chain is
// rewritten.
func nextBypasses(previous map[frontend]bypass, rules []iptables.Rule, now time.Time) map[frontend]bypass {
	next := map[frontend]bypass{}
	for _, rule := range rules {
		f, ok := frontendOf(rule)
		count, err := strconv.ParseUint(rule.Value("-c"), 10, 64)
		if !ok || err != nil || rule.Value("--comment") == "" {
			continue
		}
		b := previous[f]
		if count > 0 && count != b.count {
			b.last = now
		}
		b.count = count
		if now.Sub(b.last) < bypassReportTime || count > 0 {
			next[f] = b
		}
	}
	return next
}

// bypassProblems returns a problem for each Service that the node's connections have recently bypassed. The client
// that has connected sees only a closed port, and cannot give the cause.
func (s *syncer) bypassProblems(now time.Time) []health.Problem {
	var problems []health.Problem
	reported := map[types.NamespacedName]bool{}
	for _, b := range s.bindings {
		service := b.target.service
		if !b.untrusted || reported[service] || now.Sub(s.bypasses[b.frontend].last) >= bypassReportTime {
			continue
		}
		reported[service] = true

		message := fmt.Sprintf("the node has tried to connect to %s, but its requests do not reach this Service, because a limited user or an operator has chosen that port", b.frontend)
		if s.errRecognize != nil {
			message += "; no other program of the host reaches the port either, because " + s.errRecognize.Error()
		}
		trust := shellword.Command("holdfast kubectl annotate --overwrite").Flag("-n", service.Namespace).
			Arg("service", service.Name, portchoice.Annotation+"="+portchoice.None)
		problems = append(problems, health.Problem{
			Code: health.ServicePortUntrusted, Severity: health.Warning,
			Object:  health.Object{Kind: "Service", Namespace: service.Namespace, Name: service.Name},
			Message: message,
			Hint:    shellword.Remedyf("give the node another address; or, only if you trust that namespace's users with the node's manifests, images and backups, run %q", trust),
		})
	}
	return problems
}
