package netpolicy

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

const (
	// socketBuffer limits a transaction and its acknowledgements, in bytes. It is not allocated.
	socketBuffer = 256 << 20
	// kernelTimeout ends the wait for acknowledgements that the kernel omits after some errors.
	kernelTimeout = 30 * time.Second
	// elementsPerMessage keeps a list of elements below the 64 KiB of a netlink attribute. It is even, so that
	// both ends of a range are in one message.
	elementsPerMessage = 1000
)

// A table tracks the instance's nftables table.
type table struct {
	id, bridge string

	applied []ruleset
	// comments are the comments of the applied rules, by chain. They include a random revision, so they
	// also reveal an older copy of the table that was restored with the host's saved ruleset.
	comments map[string][][]byte
	// verified is the fingerprint of the host's firewall at the time when the table was last found intact.
	verified iptables.Generation
}

func tableOf(id string) *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyINet, Name: hostfirewall.TablePrefix + id}
}

func chainsOf(t *nftables.Table) []*nftables.Chain {
	base := func(name string, hook *nftables.ChainHook) *nftables.Chain {
		return &nftables.Chain{
			Table: t, Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook,
			Priority: nftables.ChainPriorityFilter, Policy: new(nftables.ChainPolicyAccept),
		}
	}
	return []*nftables.Chain{
		base(chainForward, nftables.ChainHookForward), base(chainInput, nftables.ChainHookInput),
		{Table: t, Name: chainBridged},
		{Table: t, Name: chainEgress},
		{Table: t, Name: chainIngress},
	}
}

// newConn returns a client that opens a socket for each call.
func newConn() (*nftables.Conn, error) {
	return nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error {
		if err := c.SetReadBuffer(socketBuffer); err != nil {
			return err
		}
		if err := c.SetWriteBuffer(socketBuffer); err != nil {
			return err
		}
		return c.SetDeadline(time.Now().Add(kernelTimeout))
	}))
}

// findTable returns nil if the kernel has no such table.
func findTable(conn *nftables.Conn, t *nftables.Table) (*nftables.Table, error) {
	all, err := conn.ListTablesOfFamily(t.Family)
	if i := slices.IndexFunc(all, func(found *nftables.Table) bool { return found.Name == t.Name }); i >= 0 {
		return all[i], nil
	}
	return nil, err
}

func tableExists(id string) bool {
	conn, err := newConn()
	if err != nil {
		return false
	}
	found, _ := findTable(conn, tableOf(id)) // a write would report the error
	return found != nil
}

// apply writes desired to the kernel, unless it is there already. repaired is set if another process had
// changed the table.
func (t *table) apply(desired []ruleset) (repaired bool, err error) {
	conn, err := newConn()
	if err != nil {
		return false, err
	}
	if t.comments != nil && reflect.DeepEqual(desired, t.applied) {
		generation := iptables.CurrentGeneration()
		if generation == t.verified || t.isIntact(conn) {
			t.verified = generation
			return false, nil
		}
		repaired = true
	}

	t.comments = nil
	t.verified = iptables.Generation{}
	c := render(tableOf(t.id), t.bridge, rand.Text()[:8], desired)
	if err := replace(conn, c); err != nil {
		return false, fmt.Errorf("write the nftables table %s: %w", c.table.Name, err)
	}

	t.applied = desired
	t.comments = map[string][][]byte{}
	for chain, rules := range c.rules {
		for _, r := range rules {
			t.comments[chain] = append(t.comments[chain], r.UserData)
		}
	}
	return repaired, nil
}

// isIntact reports whether the kernel still has the applied rules. It compares only their comments.
func (t *table) isIntact(conn *nftables.Conn) bool {
	found, _ := findTable(conn, tableOf(t.id)) // the write that follows reports an error
	if found == nil || found.Flags != 0 {
		return false
	}
	hasComment := func(r *nftables.Rule, comment []byte) bool { return bytes.Equal(r.UserData, comment) }
	for _, chain := range chainsOf(found) {
		rules, err := conn.GetRules(found, chain)
		if err != nil || !slices.EqualFunc(rules, t.comments[chain.Name], hasComment) {
			return false
		}
	}
	return true
}

// replace replaces the rules and sets of the table in one transaction. It retains the base chains, because
// a packet could slip through between an old and a new base chain.
func replace(conn *nftables.Conn, c *content) error {
	found, err := findTable(conn, c.table)
	var old []*nftables.Set
	if found != nil {
		old, err = conn.GetSets(found)
	}
	if err != nil {
		return err
	}

	conn.AddTable(c.table)
	conn.FlushTable(c.table)
	for _, set := range old {
		if !set.Anonymous { // anonymous sets are removed with their rules
			conn.DelSet(set)
		}
	}

	for _, set := range c.sets {
		if err := conn.AddSet(set.Set, nil); err != nil {
			return err
		}
		for elements := range slices.Chunk(set.elements, elementsPerMessage) {
			if err := conn.SetAddElements(set.Set, elements); err != nil {
				return err
			}
		}
	}

	chains := chainsOf(c.table)
	for _, chain := range chains {
		conn.AddChain(chain)
	}

	for _, chain := range chains {
		for _, r := range c.rules[chain.Name] {
			conn.AddRule(r)
		}
	}

	err = conn.Flush()
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno // the first cause, not one line for each rule that depends on it
	}
	return err
}

// Remove deletes the rules of an instance. It must not overlap with an Enforcer's Run.
func Remove(id string) error {
	conn, err := newConn()
	if err != nil {
		return err
	}
	found, err := findTable(conn, tableOf(id))
	if found != nil {
		conn.DelTable(found)
		err = conn.Flush()
	} else if lacksNFTables(err) {
		return nil
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove the rules of NetworkPolicies: %w", err)
	}
	return nil
}

func lacksNFTables(err error) bool {
	errno, _ := errors.AsType[unix.Errno](err)
	return slices.Contains([]unix.Errno{unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.EOPNOTSUPP, unix.EINVAL}, errno)
}
