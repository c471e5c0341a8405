package netpolicy

import (
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// defaultBuffer is the usual value of net.core.rmem_max and wmem_max, which a process in a user namespace cannot exceed.
const defaultBuffer = 212992

// A kernel is a table in a network namespace of the test's own.
type kernel struct {
	t      *testing.T
	bridge string
	table
}

func newKernel(t *testing.T) *kernel {
	t.Helper()
	testenv.Need(t, "root", "nft")
	testenv.EnterNewNetNS(t)
	return &kernel{t, "hf-abc123", table{Table: filterTable("abc123"), buffer: defaultBuffer}}
}

func (k *kernel) nft(args ...string) string {
	k.t.Helper()
	out, err := iptables.NFT(k.t.Context(), args...)
	if err != nil {
		k.t.Fatal(err)
	}
	return out
}

func (k *kernel) mustApply(desired []ruleset) (repaired bool) {
	k.t.Helper()
	repaired, err := k.apply(filter{k.bridge, desired})
	if err != nil {
		k.t.Fatal(err)
	}
	return repaired
}

// rules lists the chain that a base chain jumps to, such as ingress, without the revision.
func (k *kernel) rules(chain string) string {
	k.t.Helper()
	jump := regexp.MustCompile(`jump ` + chain + `(\S*)`).FindStringSubmatch(k.nft("list chain inet holdfast-abc123 forward"))
	return strings.ReplaceAll(k.nft("list chain inet holdfast-abc123 "+chain+jump[1]), jump[1], "")
}

// save writes the ruleset as an administrator does, and returns the file.
func (k *kernel) save() string {
	k.t.Helper()
	file := filepath.Join(k.t.TempDir(), "nftables.conf")
	if err := atomicfile.Write(file, []byte("flush ruleset\n"+k.nft("list ruleset")), 0o600); err != nil {
		k.t.Fatal(err)
	}
	return file
}

// A saved ruleset that nft cannot read back would leave the host without its own firewall.
func TestKernelAndNFTAcceptRandomRules(t *testing.T) {
	k := newKernel(t)
	r := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 10 {
		k.mustApply([]ruleset{randomWorld(r, subnet4).plan(), randomWorld(r, subnet6).plan()})
		k.nft("--file", k.save())
	}
	if err := Remove("abc123"); err != nil {
		t.Fatal(err)
	}
	if left := k.nft("list ruleset"); left != "" {
		t.Errorf("after Remove:\n%s", left)
	}
}

func TestNFTReadsTheGuardBack(t *testing.T) {
	k := newKernel(t)
	k.Table = newGuardTables("abc123").bridge.Table
	addresses := []netip.Addr{netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("fd00:77::2")}
	for _, senders := range [][]sender{nil, {{"veth1a2b", addresses}}} {
		_, err := k.apply(guard{[]netip.Prefix{subnet4, subnet6}, senders})
		testkit.Must(t, err)
		before := k.nft("list ruleset")
		k.nft("--file", k.save())
		if diff := cmp.Diff(k.nft("list ruleset"), before); diff != "" {
			t.Errorf("after a reload (-got +want):\n%s", diff)
		}
	}
	if got := k.nft("list ruleset"); strings.Count(got, "chain ") != 2 || !strings.Contains(got, `"veth1a2b" . fd00:77::2`) {
		t.Errorf("want only the last revision, with the port's addresses:\n%s", got)
	}

	testkit.Must(t, Remove("abc123"))
	if left := k.nft("list ruleset"); left != "" {
		t.Errorf("after Remove:\n%s", left)
	}
}

func TestDamageIsRepaired(t *testing.T) {
	k := newKernel(t)
	planFor := func(spec string) []ruleset {
		first := subnet4.Addr().Next().Next()
		w := world{
			subnet: subnet4, policies: []*networkingv1.NetworkPolicy{parsePolicy(t, spec)},
			pods: []pod{{addr: first, namespace: "app"}, {addr: first.Next(), namespace: "app"}},
		}
		return []ruleset{w.plan()}
	}
	k.mustApply(planFor("{podSelector: {}, policyTypes: [Ingress], ingress: [{ports: [{port: 22}]}]}"))
	stale := k.save()
	desired := planFor("{podSelector: {}, policyTypes: [Ingress], ingress: [{ports: [{port: 80, endPort: 90}]}]}")
	k.mustApply(desired)
	want := k.rules("ingress")
	if !strings.Contains(want, `ip daddr 10.77.0.2-10.77.0.3 tcp dport 80-90 return comment "app/policy"`) {
		t.Errorf("the rule is missing:\n%s", want)
	}

	k.nft("add table inet other")
	before := iptables.CurrentGeneration()
	if k.mustApply(desired) || iptables.CurrentGeneration() != before {
		t.Error("an intact table was rewritten")
	}
	for _, damage := range []string{
		"flush ruleset",
		"flush chain inet holdfast-abc123 forward",
		"insert rule inet holdfast-abc123 INGRESS accept",
		"add table inet holdfast-abc123 { flags dormant; }",
		`include "` + stale + `"`,
	} {
		active := regexp.MustCompile(`ingress-\w+`).FindString(k.nft("list ruleset"))
		k.nft(strings.Replace(damage, "INGRESS", active, 1))
		if !k.mustApply(desired) {
			t.Errorf("%s: not noticed", damage)
		}
		if diff := cmp.Diff(k.rules("ingress"), want); diff != "" {
			t.Errorf("after %s (-got +want):\n%s", damage, diff)
		}
	}
}

func TestLargePoliciesFitSmallBuffers(t *testing.T) {
	k := newKernel(t)
	policies := cloudPolicies(cloudRanges(rand.New(rand.NewPCG(testkit.Seed(t), 0))))
	policies["many sets"] = largePolicy(1200, 2)
	for name, policy := range policies {
		var desired []ruleset
		want := 0
		for _, w := range dualStack(policy) {
			desired = append(desired, w.plan())
		}
		for _, r := range slices.Concat(desired[0].ingress.rules, desired[1].ingress.rules) {
			want += len(r.peers)
		}
		k.mustApply(desired)
		if k.mustApply(desired) {
			t.Errorf("%s: the kernel's rules differ from the written ones", name)
		}
		if got := k.addressRanges(); got != want {
			t.Errorf("%s: the kernel has %d ranges, want %d", name, got, want)
		}
	}
}

// addressRanges counts the ranges in all sets of addresses, whether or not they are in use.
func (k *kernel) addressRanges() (count int) {
	k.t.Helper()
	s, err := k.dial()
	testkit.Must(k.t, err)
	defer s.close()
	sets, err := s.GetSets(k.Table)
	testkit.Must(k.t, err)
	for _, set := range sets {
		if !set.Interval || set.KeyType.Name == nftables.TypeInetService.Name {
			continue
		}
		elements, err := s.GetSetElements(set)
		testkit.Must(k.t, err)
		count += len(slices.DeleteFunc(elements, func(e nftables.SetElement) bool { return e.IntervalEnd }))
	}
	return count
}

func TestFailedWriteLeavesThePreviousRules(t *testing.T) {
	k := newKernel(t)
	// Holdfast 0.10.0 had no revisions in names. The kernel rejects a change of the hook of input.
	k.nft(`table inet holdfast-abc123 {
		set set1 { type ipv4_addr; elements = { 192.0.2.1 }; }
		chain ingress { ip saddr @set1 drop; }
		chain forward { type filter hook forward priority 0; jump ingress; }
		chain input { type filter hook output priority 7; }
	}`)
	before := k.nft("list ruleset")
	desired := []ruleset{worldOf(largePolicy(50, 2)).plan()}
	if _, err := k.apply(filter{k.bridge, desired}); err == nil {
		t.Fatal("got no error")
	}
	if diff := cmp.Diff(k.nft("list ruleset"), before); diff != "" {
		t.Errorf("after the failure (-got +want):\n%s", diff)
	}

	k.nft("delete chain inet holdfast-abc123 input")
	k.mustApply(desired)
	if after := k.nft("list ruleset"); strings.Contains(after, "192.0.2.1") || strings.Contains(after, "chain ingress {") {
		t.Errorf("the previous rules remain:\n%s", after)
	}
}
