package netpolicy

import (
	"maps"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
)

// The chains of the filter's table. Only the first packet of a connection gets beyond the base chains:
//
//	forward ─┬─ bridged   from pod to pod: hairpins, and addresses that identify no single pod
//	         ├─ egress    from the bridge
//	         └─ ingress   to the bridge
//	input ───── egress    from the bridge to the host
//
// Both hooks follow the translation of Services and precede masquerading, so rules see the pods'
// own addresses. No chain hooks output: the host, and thus probes, reach every pod.
const (
	chainForward = "forward"
	chainInput   = "input"
)

// maxComment is the longest comment, in bytes, that nft reads back from a saved ruleset.
const maxComment = 128

// content is one revision of a table's rules and sets.
type content struct {
	table *nftables.Table
	// revision is a random text that goes into names and comments, so that the content can be told from an older
	// copy of the table.
	revision string
	base     []*nftables.Chain
	regular  []string                    // the names of the other chains
	rules    map[string][]*nftables.Rule // by chain
	sets     []keySet
	// index finds a set by its content.
	index map[string]*nftables.Set
}

func newContent(table *nftables.Table, revision string) *content {
	return &content{table: table, revision: revision, rules: map[string][]*nftables.Rule{}, index: map[string]*nftables.Set{}}
}

// suffix ends the names of the revision's sets and regular chains.
func (c *content) suffix() string { return "-" + c.revision }

// owns reports whether a set or a regular chain belongs to the revision.
func (c *content) owns(name string) bool { return strings.HasSuffix(name, c.suffix()) }

// uses reports whether the revision needs a set or a chain. Base chains are shared with other revisions.
func (c *content) uses(name string) bool {
	return c.owns(name) || slices.ContainsFunc(c.base, func(chain *nftables.Chain) bool { return chain.Name == name })
}

func (c *content) addBaseChain(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority) *nftables.Chain {
	chain := &nftables.Chain{
		Table: c.table, Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: priority, Policy: new(nftables.ChainPolicyAccept),
	}
	c.base = append(c.base, chain)
	return chain
}

// addChain adds a regular chain, and returns its full name.
func (c *content) addChain(name string) string {
	name += c.suffix()
	c.regular = append(c.regular, name)
	c.rules[name] = nil
	return name
}

// A filter is the desired state of the table of the family inet: the rulesets of all IP families, for one bridge.
type filter struct {
	bridge   string
	rulesets []ruleset
}

func (f filter) render(c *content) {
	c.addBaseChain(chainForward, nftables.ChainHookForward, nftables.ChainPriorityFilter)
	c.addBaseChain(chainInput, nftables.ChainHookInput, nftables.ChainPriorityFilter)
	bridged := c.addChain("bridged")
	egress := c.addChain("egress")
	ingress := c.addChain("ingress")

	in := matchInterface(expr.MetaKeyIIFNAME, f.bridge)
	out := matchInterface(expr.MetaKeyOIFNAME, f.bridge)
	for _, chain := range []string{chainForward, chainInput} {
		c.add(chain, "revision "+c.revision, matchEstablished(), verdict(expr.VerdictAccept))
		c.add(chain, "", in, matchNeighbourDiscovery(), verdict(expr.VerdictAccept))
	}

	c.add(chainForward, "", in, out, jump(bridged))
	c.add(chainForward, "", in, jump(egress))
	c.add(chainForward, "", out, jump(ingress))
	c.add(chainInput, "", in, jump(egress))

	for _, r := range f.rulesets {
		c.addHairpin(bridged, r)
		named := map[portName]clause{}
		for _, name := range slices.SortedFunc(maps.Keys(r.sockets), portName.compare) {
			if sockets := r.sockets[name]; len(sockets) > 0 {
				named[name] = slices.Concat(matchProtocol(name.protocol), c.matchSockets(sockets))
			}
		}
		c.addDirection(egress, r.egress, source, destination, named)
		c.addDirection(ingress, r.ingress, destination, source, named)
	}

	// Every pod has a link-local address, also in an IPv4 network, and receives broadcasts.
	// Neither kind of address identifies a pod, so both would get around its isolation.
	const linkLocal = "fe80::/10"
	if slices.ContainsFunc(f.rulesets, func(r ruleset) bool { return len(r.egress.isolated) > 0 }) {
		c.dropNetwork(egress, source, linkLocal)
	}
	if slices.ContainsFunc(f.rulesets, func(r ruleset) bool { return len(r.ingress.isolated) > 0 }) {
		const multicastIPv6, multicastAndAboveIPv4 = "ff00::/8", "224.0.0.0/3"
		ipv4, _ := parseRange(f.rulesets[0].subnet.String())
		subnetBroadcast := ipv4.last.String() + "/32"
		for _, cidr := range []string{linkLocal, multicastIPv6, multicastAndAboveIPv4, subnetBroadcast} {
			c.dropNetwork(bridged, destination, cidr)
		}
	}
}

// addDirection adds the rules of a direction to a chain. own is the side of a packet on which the isolated pod
// is, and other is the side of its peer. named has the match of each port name that a pod declares.
func (c *content) addDirection(chain string, d direction, own, other side, named map[portName]clause) {
	if len(d.isolated) == 0 {
		return
	}
	family := matchFamily(d.isolated[0])
	for _, r := range d.rules {
		addresses := slices.Concat(family, c.matchAddresses(own, r.pods), c.matchAddresses(other, r.peers))
		allow := func(ports clause) { c.add(chain, r.policy, addresses, ports, verdict(expr.VerdictReturn)) }

		if r.ports.matchAll() {
			allow(nil)
		}
		for _, protocol := range slices.Sorted(maps.Keys(r.ports.numbered)) {
			allow(slices.Concat(matchProtocol(protocol), c.matchPorts(r.ports.numbered[protocol])))
		}
		for _, name := range r.ports.named {
			if match, declared := named[name]; declared {
				allow(match)
			}
		}
	}
	c.add(chain, "isolated pods", family, c.matchAddresses(own, rangesOf(d.isolated)), drop())
}

// addHairpin lets a pod reach itself through a Service.
func (c *content) addHairpin(chain string, r ruleset) {
	isolated := sortedSet(slices.Concat(r.ingress.isolated, r.egress.isolated))
	if len(isolated) == 0 {
		return
	}
	var pairs []nftables.SetElement
	for _, addr := range isolated {
		pairs = append(pairs, nftables.SetElement{Key: slices.Concat(addr.AsSlice(), addr.AsSlice())})
	}
	sample := isolated[0]
	set := c.set(nftables.Set{KeyType: nftables.MustConcatSetType(addressType(sample), addressType(sample))}, pairs)
	match := clause{loadAddress(source, sample, 1), loadAddress(destination, sample, registerAfter(sample)), lookup(set)}
	c.add(chain, "a pod to itself", matchFamily(sample), match, verdict(expr.VerdictAccept))
}

func (c *content) dropNetwork(chain string, s side, cidr string) {
	r, _ := parseRange(cidr)
	c.add(chain, "not the address of one pod", matchFamily(r.first), matchRange(s, r), drop())
}

func (c *content) add(chain, comment string, clauses ...clause) {
	r := &nftables.Rule{Table: c.table, Chain: &nftables.Chain{Name: chain}, Exprs: slices.Concat(clauses...)}
	if comment != "" {
		r.UserData = userdata.AppendString(nil, userdata.TypeComment, comment[:min(len(comment), maxComment)])
	}
	c.rules[chain] = append(c.rules[chain], r)
}
