package netpolicy

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
)

// guardTables are the two tables that can hold a [guard]. One is in use at a time.
//
// Some kernels, such as WSL's, have only the family netdev. It is the second choice, because its chains name
// interfaces: a saved ruleset that has them cannot be loaded once their pods are gone.
type guardTables struct {
	bridge, netdev table
	// netdevAbsent is whether that table is known to be absent.
	netdevAbsent bool

	// rejected is the last guard that the bridge family has not accepted.
	rejected struct {
		guard
		at  time.Time
		err error
	}
}

// bridgeRetryInterval is how long a rejected guard is not written again. An old kernel accepts the table of a missing
// family and rejects only its base chain. So each attempt changes the ruleset, which triggers the next sync.
const bridgeRetryInterval = time.Minute

func newGuardTables(id string) *guardTables {
	name := hostfirewall.TablePrefix + id
	return &guardTables{
		bridge: table{Table: &nftables.Table{Family: nftables.TableFamilyBridge, Name: name}},
		netdev: table{Table: &nftables.Table{Family: nftables.TableFamilyNetdev, Name: name}},
	}
}

// apply is like [table.apply]. It fails only if the kernel accepts neither table.
func (t *guardTables) apply(g guard) (repaired bool, err error) {
	repaired, errBridge := t.applyBridge(g)
	if errBridge == nil {
		if !t.netdevAbsent {
			t.netdev = table{Table: t.netdev.Table}
			t.netdevAbsent = remove(t.netdev.Table) == nil // It does no harm until the next attempt.
		}
		return repaired, nil
	}

	// The kernel rejects the chain of a port that is gone, so a pod that stops can fail one attempt.
	const attempts = 3
	t.netdevAbsent = false
	for range attempts {
		g.senders = slices.DeleteFunc(slices.Clone(g.senders), func(s sender) bool {
			_, err := netlink.LinkByName(s.port)
			return errors.As(err, new(netlink.LinkNotFoundError))
		})
		if repaired, err = t.netdev.apply(g); err == nil {
			return repaired, nil
		}
	}
	return false, fmt.Errorf("family bridge: %w; family netdev: %w", errBridge, err)
}

func (t *guardTables) applyBridge(g guard) (repaired bool, err error) {
	last := &t.rejected
	if last.err == nil || time.Since(last.at) >= bridgeRetryInterval || !reflect.DeepEqual(g, last.guard) {
		last.guard, last.at = g, time.Now()
		repaired, last.err = t.bridge.apply(g)
	}
	return repaired, last.err
}

// TryGuard returns why the kernel cannot stop a pod from using another pod's address, or nil. It leaves a table behind,
// so the calling thread must be in a scratch network namespace.
func TryGuard() error {
	subnet := netip.MustParsePrefix("192.0.2.0/24")
	_, err := newGuardTables("try").apply(guard{[]netip.Prefix{subnet}, []sender{{"lo", []netip.Addr{subnet.Addr()}}}})
	return err
}
