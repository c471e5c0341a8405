package hostfirewall

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The rules go through the kernel and iptables, which decide on the form of a listing.
func TestCheckIPTables(t *testing.T) {
	testenv.Need(t, "root", "iptables")
	const deny = "-P OUTPUT DROP\n-A OUTPUT -o lo -j ACCEPT\n-A OUTPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n"
	network := testNetwork
	network.Subnets = []netip.Prefix{testNetwork.Subnets[0], netip.MustParsePrefix("fd00:77::/64")}
	for _, tc := range []struct {
		name    string
		family  iptables.Family
		rules   string
		blocked bool
	}{
		{"no rules", iptables.IPv4, "", false},
		{"the policy", iptables.IPv4, deny, true},
		{"the policy for IPv6", iptables.IPv6, deny + "-A OUTPUT -p ipv6-icmp -j ACCEPT\n-A OUTPUT -d fe80::/10 -j ACCEPT\n", true},
		{"ufw with allowed ports", iptables.IPv4, deny + `-N user
-A OUTPUT -j user
-A user -p tcp -m multiport --dports 80,443,8000:8100 -m comment --comment "-j" -j ACCEPT
-A user -p udp -j ACCEPT
-A OUTPUT -m limit --limit 3/min -j LOG --log-prefix blocked
`, true},
		{"a final reject", iptables.IPv4, "-A OUTPUT -o wg+ -j ACCEPT\n-A OUTPUT ! -o lo -j REJECT\n", true},
		{"the subnet", iptables.IPv4, deny + "-A OUTPUT -d 10.0.0.0/8 -j ACCEPT\n", false},
		{"all but the uplink", iptables.IPv4, deny + "-A OUTPUT ! -o eth0 -j ACCEPT\n", false},
		{"new connections", iptables.IPv4, deny + "-N track\n-A OUTPUT -g track\n-A track -p tcp -m state --state NEW -j ACCEPT\n", false},
		{"an unknown condition may accept", iptables.IPv4, deny + "-A OUTPUT -m mark --mark 7 -j ACCEPT\n", false},
		{"an unknown condition may not drop", iptables.IPv4, "-A OUTPUT -p tcp ! --syn -j DROP\n", false},
		{"on purpose", iptables.IPv4, "-A OUTPUT -o hf-+ -j DROP\n", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.EnterNewNetNS(t)
			if err := tc.family.Restore(t.Context(), "*filter\n"+tc.rules+"COMMIT\n"); err != nil {
				t.Fatal(err)
			}
			blocks, err := Check(t.Context(), network)
			if err != nil || (len(blocks) == 1) != tc.blocked {
				t.Fatalf("got %v, %v; want blocked: %t", blocks, err, tc.blocked)
			}
			if !tc.blocked {
				return
			}
			remedy := strings.Split(string(blocks[0].Remedy()), `"`)[1]
			if out, err := exec.Command("sh", "-c", remedy).CombinedOutput(); err != nil {
				t.Fatalf("%s: %v: %s", remedy, err, out)
			}
			if left, err := Check(t.Context(), network); err != nil || len(left) > 0 {
				t.Errorf("after %s: %v, %v", remedy, left, err)
			}
		})
	}
}

func FuzzTranslate(f *testing.F) {
	f.Add("-N X\n-A OUTPUT ! -o lo -d 10.0.0.0/8 -p tcp -m multiport --dports 1,2:3 -j X\n-A X -o @a -g OUTPUT\n")
	f.Fuzz(func(t *testing.T, listing string) {
		chain := Chain{Family: "ip", Name: "OUTPUT", hook: "output", dropsByDefault: true}
		translate(iptables.Parse(listing)).block(chain, testNetwork.flows())
		// Whatever a chain does, a first rule that accepts the bridge's packets overrides it.
		if b := translate(iptables.Parse("-A OUTPUT -o hf-+ -j ACCEPT\n"+listing)).block(chain, testNetwork.flows()); len(b.Traffic) > 0 {
			t.Errorf("got %v", b)
		}
	})
}
