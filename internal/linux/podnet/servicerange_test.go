package podnet

import (
	"net/netip"
	"testing"
)

func TestCheckServiceRangeRejects(t *testing.T) {
	for _, text := range []string{"", "fd00::/112", "10.96.0.1/16", "10.0.0.0/8", "10.96.0.0/29", "127.0.0.0/16", "169.254.0.0/16", "224.0.0.0/16", "0.16.0.0/16"} {
		if r, _ := netip.ParsePrefix(text); CheckServiceRange(r) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
