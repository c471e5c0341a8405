package nodeconfig

import (
	"net/netip"
	"strings"
	"testing"
)

func TestDualStack(t *testing.T) {
	for _, tc := range []struct{ pods, services, want string }{
		{"10.99.0.0/24,fd00:77::/64", "10.96.0.0/16, fd00:96::/112", ""},
		{"10.99.0.0/24,fd00:77::/64", "", ""},
		{"fd00:77::/64,10.99.0.0/24", "", "IPv6 comes second"},
		{"10.99.0.0/24,10.98.0.0/24", "", "after the comma is not an IPv6 subnet"},
		{"10.99.0.0/24,", "", "after the comma is not an IPv6 subnet"},
		{"10.99.0.0/24,fd00::1/64", "", "write fd00::/64"},
		{"10.99.0.0/24,fe80::/64", "", "not a unicast IPv6 network"},
		{"", "10.96.0.0/16,fd00::/48", "serviceCIDR \"10.96.0.0/16,fd00::/48\": fd00::/48: the prefix length must be between 64 and 120"},
		{"10.99.0.0/24,fd00::/64", "10.96.0.0/16,fd00::/112", "the Service range"},
	} {
		_, err := Config{NodeName: "n", PodCIDR: tc.pods, ServiceCIDR: tc.services}.Complete()
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s and %s: got %v, want %q", tc.pods, tc.services, err, tc.want)
		}
	}
}

func FuzzCIDRs(f *testing.F) {
	f.Add("10.99.0.0/24, fd00:77::/64")
	f.Fuzz(func(t *testing.T, text string) {
		want, err := Config{PodCIDR: text}.PodSubnets()
		if err != nil || text == "" {
			return
		}
		if got, err := (Config{PodCIDR: want.String()}).PodSubnets(); err != nil || got != want {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	})
}

func TestCheckMaxPods(t *testing.T) {
	for _, tc := range []struct {
		maxPods int32
		subnet  string
		fits    bool
	}{{0, "10.0.0.0/29", true}, {253, "10.0.0.0/24", true}, {254, "10.0.0.0/24", false}, {5000, "fd00::/64", true}} {
		k := KubeletSettings{MaxPods: tc.maxPods}
		if err := k.CheckMaxPods(netip.MustParsePrefix(tc.subnet)); (err == nil) != tc.fits {
			t.Errorf("%d pods in %s: got %v", tc.maxPods, tc.subnet, err)
		}
	}
}
