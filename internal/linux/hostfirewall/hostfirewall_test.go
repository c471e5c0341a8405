package hostfirewall

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

var testNetwork = Network{Bridge: "hf-abc123", Subnets: []netip.Prefix{netip.MustParsePrefix("10.77.0.0/24")}, APIPort: 6443, Uplink: "eth0"}

// The rulesets go through the kernel and nft, which decide on the form of a listing.
func TestCheck(t *testing.T) {
	testenv.Need(t, "root", "nft")
	const (
		input    = "chain c { type filter hook input priority 0; policy drop; ct state established,related accept; iif lo accept;"
		forward  = "chain c { type filter hook forward priority 0; policy drop;"
		open     = "chain c { type filter hook input priority 0;"
		api, dns = "connections from pods to the API", "DNS queries of pods"
		both     = api + ", " + dns
	)
	for _, tc := range []struct{ name, table, want string }{
		{"Debian's default", "inet t { " + open + " }; }", ""},
		{"a workstation", "inet t { " + input + " tcp dport { 22, 80-90 } accept; icmp type echo-request limit rate 5/second accept; meta l4proto ipv6-icmp accept; udp sport 67 accept; ip saddr 192.168.0.0/16 accept; }; }", both},
		{"a final reject", "inet t { " + open + " ct status dnat accept; counter log reject; }; }", api},
		{"the name of iptables' table", "ip filter { " + input + " }; }", both},
		{"the other family", "ip6 t { " + input + " }; }", ""},
		{"dormant", "inet t { flags dormant; " + input + " }; }", ""},
		{"the API's port", "inet t { " + input + " tcp dport 6443 accept; }; }", dns},
		{"port 53 is redirected", "inet t { " + input + " th dport { 53, 6443 } accept; }; }", dns},
		{"the subnet", "inet t { " + input + " ip saddr 10.0.0.0/8 accept; }; }", ""},
		{"all but the uplink", "inet t { " + input + ` iifname != "eth0" accept; }; }`, ""},
		{"named sets", "inet t { set lan { type ifname; elements = { eth1 }; }; set ports { type inet_service; elements = { 6443 }; }; " + input + " iifname @lan accept; tcp dport @ports accept; }; }", dns},
		{"a block list", "inet t { set banned { type ipv4_addr; }; " + open + " ip saddr @banned drop; }; }", ""},
		{"a concatenation", "inet t { " + input + " meta l4proto . th dport { tcp . 6443 } accept; }; }", dns},
		{"verdict maps", "inet t { chain lan { accept; }; chain rest { tcp dport 22 accept; }; " + open + " ct state vmap { established : accept, invalid : drop }; iifname vmap { eth1 : jump lan }; jump rest; drop; }; }", both},
		{"goto does not return", "inet t { chain rest { return; }; " + open + " goto rest; drop; }; }", ""},
		{"an unknown condition may accept", "inet t { " + input + " meta mark 7 accept; }; }", ""},
		{"an unknown condition may not drop", "inet t { " + open + " limit rate over 9/second drop; fib saddr . iif oif missing drop; }; }", ""},
		{"on purpose", "inet t { " + open + ` iifname "hf-*" drop; }; }`, ""},
		{"no forwarding", "inet t { " + forward + " }; }", "connections between pods, connections from pods to other hosts, connections to host ports and Services"},
		{"no replies", "inet t { " + forward + ` iifname "hf-*" accept; ct status dnat ct state new accept; }; }`, "connections from pods to other hosts"},
		{"only well-known ports", "inet t { chain c { type filter hook output priority 0; policy drop; tcp dport { 53, 443 } accept; }; }", "connections from the host to pods"},
		{"a VPN's kill switch", "inet t { chain c { type filter hook output priority 0; policy drop; oifname { lo, wg0 } accept; }; }", "connections from the host to pods"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.EnterNewNetNS(t)
			applyAndCheck := func(commands string) []Block {
				t.Helper()
				if _, err := iptables.NFT(t.Context(), commands); err != nil {
					t.Fatal(err)
				}
				blocks, err := Check(t.Context(), testNetwork)
				if err != nil {
					t.Fatal(err)
				}
				return blocks
			}
			blocks := applyAndCheck("table " + tc.table)
			if len(blocks) == 0 {
				if tc.want != "" {
					t.Errorf("got nothing, want %q", tc.want)
				}
				return
			}
			if got := strings.Join(blocks[0].Traffic, ", "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			if left := applyAndCheck(strings.Split(string(blocks[0].Remedy()), "'")[1]); len(left) > 0 {
				t.Errorf("after the remedy: %v", left)
			}
		})
	}
}

// No remedy overrides a rule that closes the published ports to an interface.
func TestClosedInterfaceIsTheOwnersDecision(t *testing.T) {
	testenv.Need(t, "root", "nft")
	for rules, wantRemedy := range map[string]bool{
		`iifname "eth0" ct state new drop`: false,
		`iifname "eth0" drop`:              true, // Pods get no replies.
	} {
		t.Run(rules, func(t *testing.T) {
			testenv.EnterNewNetNS(t)
			if _, err := iptables.NFT(t.Context(), "table inet t { chain c { type filter hook forward priority 0; "+rules+"; }; }"); err != nil {
				t.Fatal(err)
			}
			blocks, err := Check(t.Context(), testNetwork)
			if err != nil || len(blocks) != 1 {
				t.Fatalf("got %v, %v", blocks, err)
			}
			if b := blocks[0]; (b.ClosedInterface == "") != wantRemedy || strings.Contains(string(b.Remedy()), "dnat") {
				t.Errorf("got %q with the remedy %q", b, b.Remedy())
			}
		})
	}
}

func FuzzTable(f *testing.F) {
	f.Add(`{"nftables":[{"rule":{"chain":"c","expr":[{"match":{"op":"==","left":{"payload":{"protocol":"ip","field":"saddr"}},"right":{"prefix":{"addr":"10.0.0.0","len":8}}}},{"jump":{"target":"c"}}]}}]}`)
	f.Add(`{"nftables":[{"map":{"elem":[["lo",{"accept":null}]]}},{"rule":{"chain":"c","expr":[{"vmap":{"key":{"meta":{"key":"iif"}},"data":"@m"}},"xt"]}}]}`)
	f.Fuzz(func(t *testing.T, output string) {
		table, err := parseTable(output, func(string, string) string { return output })
		if err != nil {
			return
		}
		// Whatever a chain does, a first rule that accepts everything overrides it.
		chain := Chain{Family: "inet", Name: "c", hook: "input", dropsByDefault: true}
		table.block(chain, testNetwork.flows())
		table.chains["c"] = slices.Insert(table.chains["c"], 0, []object{{"accept": nil}})
		if b := table.block(chain, testNetwork.flows()); len(b.Traffic) > 0 {
			t.Errorf("got %v", b)
		}
	})
}
