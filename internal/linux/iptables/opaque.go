package iptables

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The nf_tables backend shares its tables with every user of nftables. After one rule that iptables
// cannot express, it refuses to list the table and that rule's chain, and to delete rules from that
// chain. It still lists the other chains one by one, and inserts rules anywhere. A chain with such a
// rule is called opaque. This file lists opaque chains, and deletes jumps from them, through netlink.

// IsIncompatible reports whether an error of iptables is due to a rule that it cannot express.
func IsIncompatible(err error) bool {
	if err == nil {
		return false
	}
	message := err.Error()
	return strings.Contains(message, "is incompatible") || strings.Contains(message, "Parsing nftables rule failed")
}

// listByChain lists a table that iptables cannot list as a whole.
func (f Family) listByChain(ctx context.Context, table string) (Table, error) {
	chains, err := f.dump(unix.NFT_MSG_GETCHAIN, nil)
	if err != nil {
		return Table{}, fmt.Errorf("list the chains of table %s: %w", table, err)
	}
	var names, builtin []string
	for _, c := range chains {
		name := c.text(unix.NFTA_CHAIN_NAME)
		if c.text(unix.NFTA_CHAIN_TABLE) != table || strings.ContainsAny(name, " \t\n\"'\\") {
			continue
		}
		names = append(names, name)
		if c[unix.NFTA_CHAIN_HOOK] != nil {
			builtin = append(builtin, name)
		}
	}

	listing, opaque, err := f.listChains(ctx, table, names)
	if err != nil {
		return Table{}, err
	}
	t := Parse(listing)
	t.Opaque = opaque
	for _, chain := range opaque {
		rules, err := f.nativeRules(table, chain)
		if err != nil {
			return Table{}, err
		}
		for _, r := range rules {
			t.Rules = append(t.Rules, Rule{chain, r.args})
		}
		if !slices.Contains(builtin, chain) {
			t.Chains = append(t.Chains, chain)
		}
	}
	return t, nil
}

// listChains lists many chains with one process, and bisects them to find the opaque ones.
func (f Family) listChains(ctx context.Context, table string, chains []string) (listing string, opaque []string, err error) {
	if len(chains) == 0 {
		return "", nil, nil
	}
	input := fmt.Sprintf("*%s\n-S %s\nCOMMIT\n", table, strings.Join(chains, "\n-S "))
	listing, err = run(ctx, string(f)+"-restore", input, "-w", "--noflush")
	if !IsIncompatible(err) {
		return listing, nil, err
	}
	if len(chains) == 1 {
		return "", []string{chains[0]}, nil
	}

	for half := range slices.Chunk(chains, (len(chains)+1)/2) {
		text, found, err := f.listChains(ctx, table, half)
		if err != nil {
			return "", nil, err
		}
		listing += text
		opaque = append(opaque, found...)
	}
	return listing, opaque, nil
}

// DeleteJumps deletes the unconditional jumps to target from an opaque chain.
func (f Family) DeleteJumps(table, chain, target string) error {
	rules, err := f.nativeRules(table, chain)
	if err != nil {
		return err
	}
	for _, r := range rules {
		if !slices.Equal(r.args, []string{"-j", target}) {
			continue
		}
		selector := append(inChain(table, chain), nl.NewRtAttr(unix.NFTA_RULE_HANDLE, r.handle))
		request := f.request(unix.NFT_MSG_DELRULE, unix.NLM_F_ACK, selector)
		if err := commit(request); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("delete the jump from %s to %s: %w", chain, target, err)
		}
	}
	return nil
}

// verdictDrop is the kernel's NF_DROP.
const verdictDrop = 0

// A nativeRule is a rule of an opaque chain. See [Table.Opaque] for its arguments.
type nativeRule struct {
	handle []byte
	args   []string
}

func (f Family) nativeRules(table, chain string) ([]nativeRule, error) {
	messages, err := f.dump(unix.NFT_MSG_GETRULE, inChain(table, chain))
	if err != nil {
		return nil, fmt.Errorf("list chain %s of table %s: %w", chain, table, err)
	}
	var rules []nativeRule
	for _, m := range messages {
		var conditions, jump []string
		expressions, _ := nl.ParseRouteAttr(m[unix.NFTA_RULE_EXPRESSIONS]) // the kernel's messages are well-formed
		for _, element := range expressions {
			e := parseAttributes(element.Value)
			switch data := e.nested(unix.NFTA_EXPR_DATA); e.text(unix.NFTA_EXPR_NAME) {
			case "counter":
				// A counter is neither a condition nor a jump.
			case "immediate":
				verdict := data.nested(unix.NFTA_IMMEDIATE_DATA).nested(unix.NFTA_DATA_VERDICT)
				if target := verdict.text(unix.NFTA_VERDICT_CHAIN); target != "" {
					jump = []string{"-j", target}
				} else if code := verdict[unix.NFTA_VERDICT_CODE]; len(code) == 4 && binary.BigEndian.Uint32(code) == verdictDrop {
					jump = []string{"-j", "DROP"}
				}
			case "reject":
				jump = []string{"-j", "REJECT"}
			case "target":
				jump = []string{"-j", data.text(unix.NFTA_TARGET_NAME)}
			default:
				conditions = []string{"-m", "nftables"}
			}
		}
		rules = append(rules, nativeRule{m[unix.NFTA_RULE_HANDLE], append(conditions, jump...)})
	}
	return rules, nil
}

// inChain returns the netlink attributes that select the rules of one chain.
func inChain(table, chain string) []*nl.RtAttr {
	return []*nl.RtAttr{nl.NewRtAttr(unix.NFTA_RULE_TABLE, nl.ZeroTerminated(table)), nl.NewRtAttr(unix.NFTA_RULE_CHAIN, nl.ZeroTerminated(chain))}
}

func (f Family) request(message, flags int, attrs []*nl.RtAttr) *nl.NetlinkRequest {
	header := &nl.Nfgenmsg{NfgenFamily: unix.NFPROTO_IPV4, Version: unix.NFNETLINK_V0}
	if f == IPv6 {
		header.NfgenFamily = unix.NFPROTO_IPV6
	}
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|message, flags)
	request.AddData(header)
	for _, a := range attrs {
		request.AddData(a)
	}
	return request
}

func (f Family) dump(message int, filter []*nl.RtAttr) ([]attributes, error) {
	messages, err := f.request(message, unix.NLM_F_DUMP, filter).Execute(unix.NETLINK_NETFILTER, 0)
	all := make([]attributes, len(messages))
	for i, m := range messages {
		all[i] = parseAttributes(m[nl.SizeofNfgenmsg:])
	}
	return all, err
}

// commit sends a request as a transaction of its own, which must arrive in one datagram.
func commit(request *nl.NetlinkRequest) error {
	marker := func(message int) []byte {
		m := nl.NewNetlinkRequest(message, 0)
		m.AddRawData([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES})
		return m.Serialize()
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()

	batch := slices.Concat(marker(unix.NFNL_MSG_BATCH_BEGIN), request.Serialize(), marker(unix.NFNL_MSG_BATCH_END))
	if err := unix.Sendto(fd, batch, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	// The kernel has queued its response before the send returns.
	var response [unix.SizeofNlMsghdr + unix.SizeofNlMsgerr]byte
	if _, _, err := unix.Recvfrom(fd, response[:], unix.MSG_DONTWAIT); err != nil {
		return err
	}
	if code := int32(binary.NativeEndian.Uint32(response[unix.SizeofNlMsghdr:])); code != 0 {
		return unix.Errno(-code)
	}
	return nil
}

// attributes maps the types of netlink attributes to their values.
type attributes map[uint16][]byte

func parseAttributes(data []byte) attributes {
	list, _ := nl.ParseRouteAttr(data) // the kernel's messages are well-formed
	all := attributes{}
	for _, a := range list {
		all[a.Attr.Type&nl.NLA_TYPE_MASK] = a.Value
	}
	return all
}

func (a attributes) nested(key uint16) attributes { return parseAttributes(a[key]) }

func (a attributes) text(key uint16) string { return unix.ByteSliceToString(a[key]) }
