// Package hostfirewall deals with the firewall rules that Holdfast's own chains do not override.
//
// A packet must be accepted by every table, so Holdfast's iptables rules do not affect other
// nftables tables. firewalld has an API, through which the pods' bridge joins a zone. Other tables,
// and the OUTPUT chain of iptables, belong to the administrator: Check evaluates them for the pods'
// traffic, without sending a packet, and returns the rules to add. The administrator's rules in INPUT
// and FORWARD also decide on the connections to published ports: Inbound finds a rule that closes a port.
//
// The package has no state and starts no goroutine that outlives a call.
package hostfirewall

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// TablePrefix starts the names of Holdfast's own nftables tables, which Check ignores.
const TablePrefix = "holdfast-"

// A Chain is a base chain that filters packets.
type Chain struct {
	Family, Table, Name string
	hook                string // input, forward or output
	dropsByDefault      bool
	command             iptables.Family // empty unless the chain belongs to iptables
}

func (c Chain) String() string { return c.Family + " " + c.Table + " " + c.Name }

// IsFirewalld reports whether the chain is in firewalld's table.
func (c Chain) IsFirewalld() bool { return c.Table == firewalldTable }

// filterChains returns the base chains that can drop the packets of pods, except those of iptables.
func filterChains() []Chain {
	var conn nftables.Conn
	all, errChains := conn.ListChains()
	tables, errTables := conn.ListTables()
	if errChains != nil || errTables != nil {
		return nil // the kernel has no nftables, or the caller is not root
	}

	families := map[nftables.TableFamily]string{nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6"}
	hooks := map[nftables.ChainHook]string{*nftables.ChainHookInput: "input", *nftables.ChainHookForward: "forward", *nftables.ChainHookOutput: "output"}
	var chains []Chain
	for _, c := range all {
		if c.Hooknum == nil || c.Type != nftables.ChainTypeFilter || isDormant(c.Table, tables) {
			continue
		}
		if strings.HasPrefix(c.Table.Name, TablePrefix) {
			continue // NetworkPolicies drop packets on purpose
		}
		chain := Chain{
			Family:         families[c.Table.Family],
			Table:          c.Table.Name,
			Name:           c.Name,
			hook:           hooks[*c.Hooknum],
			dropsByDefault: c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop,
		}
		if chain.Family != "" && chain.hook != "" && !chain.isIPTables() {
			chains = append(chains, chain)
		}
	}
	return chains
}

// isDormant reports whether a table is disabled by its dormant flag. all is the list of tables, which
// has the flags.
func isDormant(table *nftables.Table, all []*nftables.Table) bool {
	// The library leaves the flags in network byte order.
	dormant := binary.NativeEndian.Uint32(binary.BigEndian.AppendUint32(nil, unix.NFT_TABLE_F_DORMANT))
	return slices.ContainsFunc(all, func(t *nftables.Table) bool {
		return t.Family == table.Family && t.Name == table.Name && t.Flags&dormant != 0
	})
}

// isIPTables reports whether the chain is a built-in chain of the nf_tables backend of iptables.
func (c Chain) isIPTables() bool {
	hasBuiltinName := c.Name == strings.ToUpper(c.hook)
	inBuiltinTable := slices.Contains([]string{"filter", "mangle", "raw", "security"}, c.Table)
	return c.Family != "inet" && hasBuiltinName && inBuiltinTable
}

// A Network describes the pod network whose traffic Check evaluates.
type Network struct {
	// Bridge is the name of the pods' bridge. It starts with "hf-".
	Bridge string
	// Subnets are the pods' subnets, at most one of each family.
	Subnets []netip.Prefix
	// APIPort is the TCP port of the API on the bridge's IPv4 address, or 0 if it is unknown.
	APIPort int
	// Uplink is the interface of the default route, or empty.
	Uplink string
	// Tables, if set, spares repeated checks their listings.
	Tables *iptables.Cache
}

// A Block is a chain that drops traffic which pods need.
type Block struct {
	Chain Chain
	// Traffic describes what is dropped.
	Traffic []string
	// Rules are the rules that would accept the traffic, in the syntax of nft or of iptables.
	Rules []string
	// ClosedInterface is set if the chain drops only the connections to published ports, by a rule that names this
	// interface. That is the owner's decision, so there are no Rules.
	ClosedInterface string
}

func (b Block) String() string {
	if b.ClosedInterface != "" {
		return fmt.Sprintf("no other host reaches a published port through %s, because of a rule in the nftables chain %q", b.ClosedInterface, b.Chain)
	}
	if c := b.Chain; c.command != "" {
		return fmt.Sprintf("the %s chain %s drops %s", c.command, c.Name, strings.Join(b.Traffic, ", "))
	}
	return fmt.Sprintf("the nftables chain %q drops %s", b.Chain, strings.Join(b.Traffic, ", "))
}

// Remedy returns the commands that add the rules.
func (b Block) Remedy() shellword.Remedy {
	if b.ClosedInterface != "" {
		return closedRemedy
	}
	const persist = ", and add the same to the firewall's configuration"
	if c := b.Chain; c.command != "" {
		return shellword.Remedyf("run %q"+persist, shellword.Command("", string(c.command)).Flag("-I", c.Name).Flag(iptablesRule))
	}
	var commands []string
	for _, rule := range b.Rules {
		commands = append(commands, "insert rule "+b.Chain.String()+" "+rule)
	}
	return shellword.Remedyf("run %q"+persist, shellword.Command("nft", strings.Join(commands, "; ")))
}

// Check returns the chains that certainly drop traffic of the network. A rule that names the bridge
// is taken to drop its traffic on purpose.
func Check(ctx context.Context, network Network) ([]Block, error) {
	blocks := checkIPTables(ctx, network)
	var errs []error
	tables := map[[2]string]*table{}
	for _, c := range filterChains() {
		key := [2]string{c.Family, c.Table}
		if tables[key] == nil {
			t, err := loadTable(ctx, c.Family, c.Table)
			if errors.Is(err, exec.ErrNotFound) && !c.dropsByDefault {
				continue // firewalld and VPN clients need no nft command
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("read the nftables chain %q: %w", c, err))
				continue
			}
			tables[key] = t
		}
		if b := tables[key].block(c, network.flows()); len(b.Traffic) > 0 {
			blocks = append(blocks, b)
		}
	}
	return blocks, errors.Join(errs...)
}

// loadTable reads a table with the nft command. It omits the elements of named sets until a rule needs
// them, because block lists are huge.
func loadTable(ctx context.Context, family, name string) (*table, error) {
	listing, err := iptables.NFT(ctx, "--json", "--terse", "list", "table", family, name)
	if err != nil {
		return nil, err
	}
	return parseTable(listing, func(kind, set string) string {
		listing, _ := iptables.NFT(ctx, "--json", "list", kind, family, name, set) // an unreadable set may match
		return listing
	})
}

// block returns the flows that chain c drops, with the rules that would accept them. The result has no
// Traffic if c drops none.
func (t *table) block(c Chain, flows []flow) Block {
	b := Block{Chain: c}
	var closed []flow
	for _, f := range flows {
		seesFamily := c.Family == "inet" || c.Family == f.network
		if f.hook != c.hook || !seesFamily || !t.drops(c, f.packet) {
			continue
		}
		if t.singlesOutInterface(c, f) {
			closed = append(closed, f)
			continue
		}
		if !slices.Contains(b.Traffic, f.traffic) {
			b.Traffic = append(b.Traffic, f.traffic)
		}
		if rule := f.rule(); !slices.Contains(b.Rules, rule) {
			b.Rules = append(b.Rules, rule)
		}
	}
	if len(b.Traffic) == 0 && len(closed) > 0 {
		b.Traffic, b.ClosedInterface = []string{closed[0].traffic}, closed[0].in
	}
	return b
}

// singlesOutInterface reports whether a dropped flow goes to a published port, and would pass from another interface.
func (t *table) singlesOutInterface(c Chain, f flow) bool {
	other := f.packet
	other.in = "unnamed"
	return f.hook == "forward" && f.dnat && !t.drops(c, other)
}
