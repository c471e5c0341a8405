package latechain

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var admit = Chain{Name: "HOLDFAST-A-ADMIT", Parent: "FORWARD", Rules: []string{"-o hf-a -j ACCEPT"}}

// firewalls are in the syntax of iptables -S, with the rules of each chain together. "CHAIN *" is a jump to the late chain.
var firewalls = map[string]string{
	"empty":            "FORWARD *",
	"a named rule":     "FORWARD -i eth1 -j DROP; FORWARD *",
	"a final REJECT":   "FORWARD -i eth1 -j DROP; FORWARD *; FORWARD -j REJECT --reject-with icmp-host-prohibited; FORWARD -i dead -j DROP",
	"a final RETURN":   "-P FORWARD DROP; FORWARD *; FORWARD -j RETURN",
	"new connections":  "FORWARD *; FORWARD -m conntrack --ctstate NEW -m comment --comment rest -j DROP",
	"a negated state":  "FORWARD *; FORWARD -m conntrack ! --ctstate RELATED,ESTABLISHED -j DROP",
	"invalid packets":  "FORWARD -m conntrack --ctstate INVALID -j DROP; FORWARD -i eth1 -j DROP; FORWARD *",
	"a mark":           "FORWARD -m mark --mark 0x1 -j DROP; FORWARD *",
	"one protocol":     "FORWARD -p udp -j DROP; FORWARD *",
	"each protocol":    "FORWARD *; FORWARD -p tcp -j REJECT --reject-with tcp-reset; FORWARD -p udp -j DROP; FORWARD -j DROP",
	"logs":             "FORWARD -j LOG; FORWARD -i eth1 -j DROP; FORWARD -i eth2 -j LOG; FORWARD *; FORWARD -m limit --limit 3/min -j LOG; FORWARD -j DROP",
	"a shared ending":  "-N END; FORWARD -i eth1 -j END; FORWARD *; FORWARD -j END; END -j LOG; END -j DROP",
	"a zone":           "-N WAN; FORWARD -i eth0 -j WAN; FORWARD *; WAN -s 192.0.2.0/24 -j ACCEPT; WAN -j DROP",
	"a whole firewall": "-N ALL; FORWARD -j ALL; FORWARD *; ALL -i eth1 -j DROP; ALL *; ALL -j DROP",
	"a goto":           "-P FORWARD DROP; -N ALL; FORWARD -g ALL; ALL -i eth1 -j DROP; ALL *",
	"another node":     "-N HOLDFAST-B-FWD; FORWARD -j HOLDFAST-B-FWD; FORWARD *; FORWARD -j DROP; HOLDFAST-B-FWD -j DROP",
	"Docker": `-P FORWARD DROP; -N DOCKER-USER; FORWARD -j DOCKER-USER; FORWARD -i docker0 -j ACCEPT; FORWARD *;
		DOCKER-USER -j RETURN`,
	"Docker with a list": `-P FORWARD DROP; -N DOCKER-USER; FORWARD -j DOCKER-USER; FORWARD -i eth1 -j DROP; FORWARD *;
		DOCKER-USER -s 192.0.2.0/24 -j RETURN; DOCKER-USER -j DROP`,
	"Docker, closed": "-N DOCKER-USER; FORWARD -j DOCKER-USER; FORWARD *; DOCKER-USER -j DROP",
	"a list":         "-N LIST; FORWARD -j LIST; FORWARD *; LIST -s 192.0.2.0/24 -j RETURN; LIST -j DROP",
	"ufw, closed":    "-N before; -N ufw-user-forward; FORWARD -j before; FORWARD *; before -j ufw-user-forward; ufw-user-forward -j DROP",
	"ufw's way to the policy": `-P FORWARD DROP; -N after; -N ufw-skip-to-policy-forward; FORWARD -j after; FORWARD *;
		after -p tcp -m tcp --dport 445 -j ufw-skip-to-policy-forward; ufw-skip-to-policy-forward *; ufw-skip-to-policy-forward -j DROP`,
	"ufw": `-P FORWARD DROP; -N before; -N logging; -N reject; -N track;
		FORWARD -j before; FORWARD *; FORWARD -j logging; FORWARD -j reject; FORWARD -j track;
		before -p icmp -j ACCEPT; logging -m limit --limit 3/min -j LOG; reject -j REJECT --reject-with icmp-port-unreachable`,
}

// expand returns the lines of a firewall. jumps says whether it has the late chain's jumps.
func expand(firewall string, jumps bool) []string {
	var lines []string
	for line := range strings.SplitSeq(firewall, ";") {
		line = strings.TrimSpace(line)
		if strings.HasSuffix(line, "*") && !jumps {
			continue
		}
		if !strings.HasPrefix(line, "-") {
			line = "-A " + strings.Replace(line, "*", "-j "+admit.Name, 1)
		}
		lines = append(lines, line)
	}
	return lines
}

func parse(lines []string) iptables.Table { return iptables.Parse(strings.Join(lines, "\n")) }

func TestSlots(t *testing.T) {
	for name, firewall := range firewalls {
		want := admit.jumps(parse(expand(firewall, true)))
		for _, jumps := range []bool{false, true} {
			if got := slots(parse(expand(firewall, jumps)), "FORWARD"); !slices.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", name, got, want)
			}
		}
	}
}

// decide follows a connection from an interface through a chain of rules that name nothing else. It returns "" if
// the connection returns from the chain. named is whether a rule on its way to the verdict has named an interface,
// either this one or one that may return.
func decide(all chains, chain, from string) (verdict string, named bool) {
	isList := false
	for _, rule := range all[chain] {
		in := rule.Value("-i")
		if in != "" && in != from {
			isList = isList || targetOf(rule) == "RETURN"
			continue
		}
		switch target := targetOf(rule); target {
		case "RETURN":
			return "", false
		case "ACCEPT", "DROP":
			return target, isList || in != ""
		default:
			if verdict, named := decide(all, target, from); verdict != "" {
				return verdict, named || isList || in != ""
			}
		}
	}
	return "", false
}

// A connection stays dropped exactly if a rule that names it, or a list that omits it, has dropped it.
func TestRandomFirewalls(t *testing.T) {
	r := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 5000 {
		lines := []string{"-P FORWARD DROP"}
		// Each chain has one parent, so the path to a rule says whether its connections were named.
		var fill func(chain string, depth int)
		fill = func(chain string, depth int) {
			for i := range r.IntN(4) {
				match := []string{"", "", "-i a ", "-i b "}[r.IntN(4)]
				target := []string{"DROP", "DROP", "ACCEPT", "RETURN", "LOG", "", ""}[r.IntN(7)]
				if target == "" && depth == 2 || target == "RETURN" && depth == 0 && match != "" {
					continue
				}
				if target == "" {
					target = fmt.Sprint(chain, i)
					lines = append(lines, "-N "+target)
					fill(target, depth+1)
				}
				lines = append(lines, fmt.Sprintf("-A %s %s-j %s", chain, match, target))
			}
		}
		fill("FORWARD", 0)

		filter := parse(lines)
		for _, from := range []string{"a", "b", "c"} {
			before, named := decide(ownersChains(filter), "FORWARD", from)
			want := "ACCEPT"
			if before == "DROP" && named {
				want = "DROP"
			}
			if got, _ := decide(ownersChains(OwnersView(filter, "FORWARD")), "FORWARD", from); got != want {
				t.Fatalf("from %s: got %q, want %q, with the slots %v in:\n%s", from, got, want, slots(filter, "FORWARD"), strings.Join(lines, "\n"))
			}
		}
	}
}

// ensure calls Ensure in the test's network namespace, and returns the rules afterwards.
func ensure(t *testing.T, c Chain, wantChange bool) iptables.Table {
	t.Helper()
	filter, err := iptables.List(t.Context(), "filter")
	testkit.Must(t, err)
	changed, err := c.Ensure(t.Context(), iptables.IPv4, filter)
	if err != nil || changed != wantChange {
		t.Fatalf("got %t, %v; want %t", changed, err, wantChange)
	}
	filter, err = iptables.List(t.Context(), "filter")
	testkit.Must(t, err)
	return filter
}

func TestEnsure(t *testing.T) {
	testenv.Need(t, "root", "iptables")
	for name, firewall := range firewalls {
		t.Run(name, func(t *testing.T) {
			testenv.EnterNewNetNS(t)
			testkit.Must(t, iptables.IPv4.Restore(t.Context(), "*filter\n"+strings.Join(expand(firewall, false), "\n")+"\nCOMMIT\n"))
			absent := Chain{Name: admit.Name, Parent: admit.Parent}
			before := ensure(t, absent, false)

			want := admit.jumps(parse(expand(firewall, true)))
			ensure(t, admit, true)
			_, err := iptables.Run(t.Context(), "filter", "-I", "FORWARD", "-j", admit.Name)
			testkit.Must(t, err)
			ensure(t, admit, true)
			if got := admit.jumps(ensure(t, admit, false)); !slices.Equal(got, want) {
				t.Errorf("got the jumps %v, want %v", got, want)
			}

			if diff := cmp.Diff(ensure(t, absent, true).Rules, before.Rules); diff != "" {
				t.Errorf("after the removal (-got +want):\n%s", diff)
			}
		})
	}
}

func TestJumpStaysWhileAFirewallReloads(t *testing.T) {
	testenv.Need(t, "root", "iptables")
	testenv.EnterNewNetNS(t)
	restore := func(lines ...string) {
		testkit.Must(t, iptables.IPv4.Restore(t.Context(), "*filter\n"+strings.Join(lines, "\n")+"\nCOMMIT\n"))
	}
	restore(expand(firewalls["ufw"], false)...)
	ensure(t, admit, true)

	restore("-F before", "-F logging", "-F reject")
	ensure(t, admit, false)
	restore("-A track -i eth1 -j DROP")
	ensure(t, admit, true)
}

func TestEnsureNextToNativeRules(t *testing.T) {
	testenv.Need(t, "root", "iptables", "nft")
	testenv.EnterNewNetNS(t)
	ensure(t, admit, true)
	if iptables.CurrentGeneration().Legacy() {
		return // the legacy backend does not share its tables
	}
	for _, rule := range []string{"ct state invalid drop", "iifname eth1 drop", "reject"} {
		_, err := iptables.NFT(t.Context(), "add rule ip filter FORWARD "+rule)
		testkit.Must(t, err)
	}

	ensure(t, admit, true)
	if got, want := admit.jumps(ensure(t, admit, false)), []slot{{"FORWARD", 2}}; !slices.Equal(got, want) {
		t.Errorf("got the jumps %v, want %v", got, want)
	}
}
