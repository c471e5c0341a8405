package iptables

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestTableWithANativeRule(t *testing.T) {
	for family, name := range map[Family]string{IPv4: "ip", IPv6: "ip6"} {
		t.Run(name, func(t *testing.T) {
			testenv.Need(t, "root", "iptables", "nft")
			must := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			testenv.EnterNewNetNS(t)
			ctx := t.Context()
			must(nil, family.Restore(ctx, "*filter\n:X -\n-A X -p tcp -j ACCEPT\n-A INPUT -j X\n-A INPUT -i lo -j X\n-A FORWARD -j X\nCOMMIT\n"))
			if CurrentGeneration().Legacy() {
				return // the legacy backend does not share its tables
			}
			must(NFT(ctx, "insert rule "+name+" filter INPUT ct state established accept"))
			expect := func(want ...string) {
				t.Helper()
				before := CurrentGeneration()
				table, err := family.List(ctx, "filter")
				must(nil, err)
				var got []string
				for _, r := range table.Rules {
					got = append(got, r.Chain+" "+strings.Join(r.Args, " "))
				}
				slices.Sort(got)
				if diff := cmp.Diff([][]string{got, table.Chains, table.Opaque}, [][]string{want, {"X"}, {"INPUT"}}); diff != "" {
					t.Errorf("rules, chains and opaque chains (-got +want):\n%s", diff)
				}
				if CurrentGeneration() != before {
					t.Error("a listing changed the generation")
				}
			}
			expect("FORWARD -j X", "INPUT -j X", "INPUT -m nftables", "INPUT -m nftables -j X", "X -p tcp -j ACCEPT")
			must(nil, family.DeleteJumps("filter", "INPUT", "X"))
			expect("FORWARD -j X", "INPUT -m nftables", "INPUT -m nftables -j X", "X -p tcp -j ACCEPT")
		})
	}
}
