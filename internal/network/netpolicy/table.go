package netpolicy

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A desiredState is what a table is to contain: a [filter] or a [guard].
type desiredState interface{ render(*content) }

// A table tracks one of the instance's nftables tables.
type table struct {
	*nftables.Table
	// buffer is the size of a socket's buffers. Default: socketBuffer.
	buffer int

	applied desiredState
	// comments are the comments of the applied rules, by chain. They include a random revision, so they
	// also reveal an older copy of the table that was restored with the host's saved ruleset.
	comments map[string][][]byte
	// verified is the fingerprint of the host's firewall at the time when the table was last found intact.
	verified iptables.Generation
}

func filterTable(id string) *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyINet, Name: hostfirewall.TablePrefix + id}
}

func (t *table) dial() (*socket, error) { return dial(cmp.Or(t.buffer, socketBuffer)) }

func tableExists(id string) bool {
	s, err := dial(socketBuffer)
	if err != nil {
		return false
	}
	defer s.close()
	found, _ := s.findTable(filterTable(id)) // a write would report the error
	return found != nil
}

// apply writes desired to the kernel, unless it is there already. repaired is set if another process had
// changed the table.
func (t *table) apply(desired desiredState) (repaired bool, err error) {
	if t.comments != nil && reflect.DeepEqual(desired, t.applied) {
		generation := iptables.CurrentGeneration()
		if generation == t.verified || t.isIntact() {
			t.verified = generation
			return false, nil
		}
		repaired = true
	}

	t.comments = nil
	t.verified = iptables.Generation{}
	c := newContent(t.Table, rand.Text()[:8])
	desired.render(c)
	if err := t.write(c); err != nil {
		_ = t.prune(c.owns) // the next successful write removes what is left
		return false, fmt.Errorf("write the nftables table %s: %w", c.table.Name, err)
	}

	t.applied = desired
	t.comments = map[string][][]byte{}
	for chain, rules := range c.rules {
		t.comments[chain] = nil
		for _, r := range rules {
			t.comments[chain] = append(t.comments[chain], r.UserData)
		}
	}

	awaitPackets()
	if err := t.prune(func(name string) bool { return !c.uses(name) }); err != nil {
		return repaired, fmt.Errorf("remove the previous rules from the nftables table %s: %w", c.table.Name, err)
	}
	return repaired, nil
}

// isIntact reports whether the kernel still has the applied rules. It compares only their comments.
func (t *table) isIntact() bool {
	s, err := t.dial()
	if err != nil {
		return false // the write that follows reports an error
	}
	defer s.close()
	found, _ := s.findTable(t.Table)
	if found == nil || found.Flags != 0 {
		return false
	}
	hasComment := func(r *nftables.Rule, comment []byte) bool { return bytes.Equal(r.UserData, comment) }
	for chain, comments := range t.comments {
		rules, err := s.GetRules(found, &nftables.Chain{Name: chain})
		if err != nil || !slices.EqualFunc(rules, comments, hasComment) {
			return false
		}
	}
	return true
}

// write adds the sets and chains of a revision next to the active ones, which can take many transactions. One small
// transaction then activates the revision, so each packet is filtered by the old rules or by the new ones.
func (t *table) write(c *content) error {
	s, err := t.dial()
	if err != nil {
		return err
	}
	defer s.close()

	staged := []message{func() error { s.AddTable(c.table); return nil }}
	for _, set := range c.sets {
		staged = append(staged, func() error { return s.AddSet(set.Set, nil) })
		for elements := range slices.Chunk(set.elements, elementsPerMessage) {
			staged = append(staged, func() error { return s.SetAddElements(set.Set, elements) })
		}
	}
	for _, name := range c.regular {
		staged = append(staged, func() error { s.AddChain(&nftables.Chain{Table: c.table, Name: name}); return nil })
		for _, r := range c.rules[name] {
			staged = append(staged, func() error { s.AddRule(r); return nil })
		}
	}
	if err := s.send(staged); err != nil {
		return err
	}

	// The base chains are never replaced, because a packet could slip through between an old and a new one.
	for _, chain := range c.base {
		s.AddChain(chain)
		s.FlushChain(chain)
		for _, r := range c.rules[chain.Name] {
			s.AddRule(r)
		}
		// A packet passes the chain of only one interface, and all of them may not fit into one transaction.
		if chain.Device != "" {
			if err := s.commit(); err != nil {
				return err
			}
		}
	}
	return s.commit()
}

// awaitPackets returns when the kernel has finished with the packets that it is filtering. The kernel keeps the rules
// of only two transactions, so a slow packet could otherwise jump to an old chain that prune has emptied.
func awaitPackets() {
	// MEMBARRIER_CMD_GLOBAL waits for a grace period of RCU. Where it is unavailable, that small risk remains.
	const global = 1
	_, _, _ = unix.Syscall(unix.SYS_MEMBARRIER, global, 0, 0)
}

// prune deletes the sets and chains whose names match. The kernel refuses to delete those that are in use.
func (t *table) prune(matches func(name string) bool) error {
	s, err := t.dial()
	if err != nil {
		return err
	}
	defer s.close()

	chains, err := s.ListChainsOfTableFamily(t.Family)
	if err != nil {
		return err
	}
	sets, err := s.GetSets(t.Table)
	if err != nil {
		return err
	}

	var deletions []message
	for _, chain := range chains {
		if chain.Table.Name != t.Name || !matches(chain.Name) {
			continue
		}
		deletion := func() error { s.DelChain(&nftables.Chain{Table: t.Table, Name: chain.Name}); return nil }
		if isBase := chain.Hooknum != nil; isBase {
			deletions = slices.Insert(deletions, 0, deletion) // It jumps to the others.
		} else {
			deletions = append(deletions, deletion)
		}
	}
	for _, set := range sets {
		if !set.Anonymous && matches(set.Name) { // anonymous sets are removed with their rules
			deletions = append(deletions, func() error { s.DelSet(set); return nil })
		}
	}
	return s.send(deletions)
}

// Remove deletes the rules of an instance. It must not overlap with an Enforcer's Run.
func Remove(id string) error {
	guards := newGuardTables(id)
	return errors.Join(remove(filterTable(id)), remove(guards.bridge.Table), remove(guards.netdev.Table))
}

func remove(table *nftables.Table) error {
	s, err := dial(socketBuffer)
	var found *nftables.Table
	if err == nil {
		defer s.close()
		found, err = s.findTable(table)
	}
	if found != nil {
		s.DelTable(found)
		err = s.commit()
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
