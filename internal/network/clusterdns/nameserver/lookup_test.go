package nameserver

import (
	"fmt"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestLookup(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Address: netip.MustParseAddrPort("10.77.0.1:0"), Log: slog.New(slog.DiscardHandler)}
	writeZone(t, cfg.Dir, append(testRecords(),
		zonefile.Record{Name: "web.ns.svc.cluster.local.", Type: zonefile.AAAA, Value: "fd00::7"},
		zonefile.Record{Name: "*.example.test.", Type: zonefile.Rewrite, Value: "web.ns.svc.cluster.local."},
	))
	for name, want := range map[string]string{
		"web.ns.svc.cluster.local.":    "[10.96.0.7 fd00::7]",
		"inner.ns.svc.cluster.local.":  "[10.96.0.7 fd00::7]",
		"charts.example.test.":         "[10.96.0.7 fd00::7]",
		"absent.ns.svc.cluster.local.": "[]",
		"cycle.ns.svc.cluster.local.":  "[]",
	} {
		got, err := Lookup(t.Context(), cfg, name)
		testkit.Must(t, err)
		if fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", name, got, want)
		}
	}
}
