package nameserver

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResolvConfAsSaved(t *testing.T) {
	const clean = "nameserver 192.0.2.1\nnameserver 192.0.2.2\n"
	want := []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:53"), netip.MustParseAddrPort("192.0.2.2:53")}
	forms := testkit.Pasted(clean)
	forms["Windows-1252 comment"] = "# B\xfcro\n" + clean
	for form, text := range forms {
		if got := parseResolvers([]byte(text), netip.Addr{}); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", form, got, want)
		}
	}
}
