package hostfirewall

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

func TestClosingRule(t *testing.T) {
	const pod, host = "10.77.0.2:8080", "10.77.0.1:8080"
	for _, tc := range []struct{ rules, endpoint, want string }{
		{"-P FORWARD DROP", pod, ""},
		{"-A FORWARD -j REJECT", pod, ""},
		{"-A FORWARD -i eth0 -j DROP", pod, ""}, // wg0 is still open
		{"-A FORWARD -s 192.0.2.0/24 -j DROP", pod, ""},
		{"-A FORWARD -p tcp -m tcp --dport 8000 -j DROP", pod, ""}, // the port has been translated
		{"-A FORWARD -p udp -m udp --dport 8080 -j DROP", pod, ""},
		{"-A FORWARD -s 192.0.2.7/32 -j ACCEPT; -A FORWARD -o hf-+ -j DROP", pod, ""},
		{"-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT; -A FORWARD -o hf-+ -j DROP", pod, ""},
		{"-A FORWARD -p tcp -m conntrack --ctorigdstport 8001 -j DROP", pod, ""},
		{"-A INPUT -p tcp -m tcp --dport 8080 -j DROP", pod, ""},

		{"-A FORWARD -i eth0 -j DROP; -A FORWARD -i wg0 -j DROP", pod, "-A FORWARD -i wg0 -j DROP"},
		{"-A FORWARD -o hf-+ -j DROP; -A FORWARD -j REJECT", pod, "-A FORWARD -o hf-+ -j DROP"},
		{"-A FORWARD -s 192.0.2.7/32 -j DROP; -A FORWARD -d 10.0.0.0/8 -j DROP", pod, "-A FORWARD -d 10.0.0.0/8 -j DROP"},
		{"-N U; -A FORWARD -j U; -A U -p tcp -m tcp --dport 8080 -j DROP", pod, "-A U -p tcp -m tcp --dport 8080 -j DROP"},
		{"-N DOCKER-USER; -A FORWARD -j DOCKER-USER; -A DOCKER-USER -j DROP", pod, "-A DOCKER-USER -j DROP"},
		{"-N END; -A FORWARD -o hf-+ -j END; -A END -j DROP", pod, "-A FORWARD -o hf-+ -j END"},
		{
			"-A FORWARD -p tcp -m conntrack --ctorigdstport 8000 --ctdir ORIGINAL -j DROP", pod,
			"-A FORWARD -p tcp -m conntrack --ctorigdstport 8000 --ctdir ORIGINAL -j DROP",
		},
		{"-A INPUT -p tcp -m tcp --dport 8080 -j DROP", host, "-A INPUT -p tcp -m tcp --dport 8080 -j DROP"},
	} {
		filter := iptables.Parse(strings.ReplaceAll(tc.rules, "; ", "\n"))
		in := NewInbound(filter, "hf-a", netip.MustParsePrefix("10.77.0.0/24"), []string{"eth0", "wg0"})
		if got := in.ClosingRule(Port{"tcp", 8000, []netip.AddrPort{netip.MustParseAddrPort(tc.endpoint)}}); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.rules, got, tc.want)
		}
	}
}
