package network

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestSettleServiceRange(t *testing.T) {
	for _, tc := range []struct {
		name, recorded, configured string
		hasStore                   bool
		want                       string // the range, or part of the error
	}{
		{"new and configured", "", "10.200.0.0/20", false, "10.200.0.0/20"},
		{"new and overlapping the pods", "", "10.77.0.0/16", false, "overlaps 10.77.0.0/24 of this node's pods"},
		{"a store without a record", "", "", true, "10.96.0.0/16"},
		{"recorded", "10.78.0.0/20", "", true, "10.78.0.0/20"},
		{"changed", "10.78.0.0/20", "10.200.0.0/20", true, "have addresses from 10.78.0.0/20"},
		{"changed before the first start", "10.78.0.0/20", "10.200.0.0/20", false, "10.200.0.0/20"},
		{"IPv6 is added", "10.78.0.0/20", "10.78.0.0/20,fd00:96::/112", true, "10.78.0.0/20,fd00:96::/112"},
		{"IPv6 is retained", "10.78.0.0/20,fd00:96::/112", "", true, "10.78.0.0/20,fd00:96::/112"},
		{"IPv6 is removed", "10.78.0.0/20,fd00:96::/112", "10.78.0.0/20", true, "have addresses from 10.78.0.0/20,fd00:96::/112"},
		{"IPv6 is changed", "10.78.0.0/20,fd00:96::/112", "10.78.0.0/20,fd00:97::/112", true, "have addresses from 10.78.0.0/20,fd00:96::/112"},
		{"pods moved into it", "10.77.0.0/20", "", true, "set another podCIDR"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			in := &instance.Instance{Root: t.TempDir(), ID: "abc123", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
			if tc.recorded != "" {
				recorded, err := nodeconfig.Config{ServiceCIDR: tc.recorded}.ServiceRanges()
				if err != nil {
					t.Fatal(err)
				}
				if err := nodeconfig.SaveServiceRange(in, recorded); err != nil {
					t.Fatal(err)
				}
			}
			if tc.hasStore {
				if err := os.Mkdir(in.Path("etcd"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			// With an external runtime the host's routes and rules play no part.
			cfg := nodeconfig.Config{ServiceCIDR: tc.configured, ContainerRuntimeEndpoint: "unix:///unused"}
			if err := settleServiceRange(t.Context(), cfg, in, nil); err != nil {
				if _, errParse := (nodeconfig.Config{ServiceCIDR: tc.want}).ServiceRanges(); errParse == nil || !strings.Contains(err.Error(), tc.want) {
					t.Errorf("got %v, want %s", err, tc.want)
				}
				return
			}
			if got, err := nodeconfig.LoadServiceRange(in); err != nil || got.String() != tc.want {
				t.Errorf("got %v, %v; want %s", got, err, tc.want)
			}
		})
	}
}
