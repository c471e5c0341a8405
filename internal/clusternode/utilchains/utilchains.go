// Package utilchains maintains the iptables chains of makeIPTablesUtilChains, under upstream's names:
//
//	KUBE-IPTABLES-HINT    empty; shows containers whether the host uses the legacy or the nft backend
//	KUBE-FIREWALL         drops packets from outside to 127.0.0.0/8, which route_localnet would admit; IPv4 only
//	KUBE-KUBELET-CANARY   empty; disappears when a firewall manager flushes the tables
//
// The chains are retained when the kubelet stops. The package starts no goroutines.
package utilchains

import (
	"context"
	"errors"
	"log/slog"
	"os/exec"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

const (
	hint     = "KUBE-IPTABLES-HINT"
	firewall = "KUBE-FIREWALL"
	canary   = "KUBE-KUBELET-CANARY"
)

// localnetRule must equal the rule that kube-proxy adds to the same chain, or there would be two.
var localnetRule = []string{
	"-m", "comment", "--comment", "block incoming localnet connections", "--dst", "127.0.0.0/8", "!", "--src", "127.0.0.0/8",
	"-m", "conntrack", "!", "--ctstate", "RELATED,ESTABLISHED,DNAT", "-j", "DROP",
}

// checkInterval is how often the canary is checked, as upstream. It also bounds one attempt.
const checkInterval = time.Minute

// Run creates the chains of one family, and again after each flush, until ctx is done. A failure is
// only logged, because the kubelet itself does not need them.
func Run(ctx context.Context, family iptables.Family, log *slog.Logger) error {
	complete := false // the last attempt has succeeded
	logged := false   // the last attempt has failed, and the failure was logged
	for ctx.Err() == nil {
		err := reconcile(ctx, family, complete)
		switch {
		case err == nil || logged || ctx.Err() != nil:
			// There is nothing new to log.
		case errors.Is(err, exec.ErrNotFound) || family == iptables.IPv6:
			// A host need not have iptables, nor IPv6, so this is no warning.
			log.Info("not creating the iptables utility chains", "err", err)
		default:
			log.Warn("cannot create the iptables utility chains; will retry", "err", err)
		}
		complete = err == nil
		logged = err != nil
		retry.Sleep(ctx, checkInterval)
	}
	return nil
}

// reconcile adds the missing chains and rules. If they were complete before, it first checks only
// the canary in the mangle table, which is cheap to read even on a node with many Services.
func reconcile(ctx context.Context, family iptables.Family, complete bool) error {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	if complete && hasChain(ctx, family, "mangle", canary) {
		return nil
	}
	// The canary comes first, so that a flush during the other steps is noticed.
	if err := ensureChain(ctx, family, "mangle", canary); err != nil {
		return err
	}

	// The other chains are independent. A host without a nat table must still get the firewall.
	var errs []error
	errs = append(errs, ensureChain(ctx, family, "nat", canary))
	errs = append(errs, ensureChain(ctx, family, "filter", canary))
	errs = append(errs, ensureChain(ctx, family, "mangle", hint))
	if family == iptables.IPv4 {
		errs = append(errs, ensureFirewall(ctx))
	}
	return errors.Join(errs...)
}

// ensureFirewall creates the IPv4 firewall chain, its rule, and the jumps to it.
func ensureFirewall(ctx context.Context) error {
	if err := ensureChain(ctx, iptables.IPv4, "filter", firewall); err != nil {
		return err
	}
	if err := ensureRule(ctx, "-A", firewall, localnetRule...); err != nil {
		return err
	}
	if err := ensureRule(ctx, "-I", "INPUT", "-j", firewall); err != nil {
		return err
	}
	return ensureRule(ctx, "-I", "OUTPUT", "-j", firewall)
}

func hasChain(ctx context.Context, family iptables.Family, table, chain string) bool {
	_, err := family.Run(ctx, table, "-S", chain)
	return err == nil
}

func ensureChain(ctx context.Context, family iptables.Family, table, chain string) error {
	if _, err := family.Run(ctx, table, "-N", chain); err != nil && !hasChain(ctx, family, table, chain) {
		return err
	}
	return nil
}

// ensureRule adds a rule to the IPv4 filter table, unless the chain has it. add is the iptables
// command: -A to append the rule, or -I to insert it first.
func ensureRule(ctx context.Context, add, chain string, rule ...string) error {
	if _, err := iptables.Run(ctx, "filter", slices.Concat([]string{"-C", chain}, rule)...); err == nil {
		return nil
	}
	_, err := iptables.Run(ctx, "filter", slices.Concat([]string{add, chain}, rule)...)
	return err
}
