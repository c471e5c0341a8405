package netpolicy

import (
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A kernel is a table in a network namespace of the test's own.
type kernel struct {
	t *testing.T
	table
}

func newKernel(t *testing.T) *kernel {
	t.Helper()
	testenv.Need(t, "root", "nft")
	testenv.EnterNewNetNS(t)
	return &kernel{t, table{id: "abc123", bridge: "hf-abc123"}}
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
	repaired, err := k.apply(desired)
	if err != nil {
		k.t.Fatal(err)
	}
	return repaired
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
	if err := Remove(k.id); err != nil {
		t.Fatal(err)
	}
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
	want := k.nft("list chain inet holdfast-abc123 ingress")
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
		"insert rule inet holdfast-abc123 ingress accept",
		"add table inet holdfast-abc123 { flags dormant; }",
		`include "` + stale + `"`,
	} {
		k.nft(damage)
		if !k.mustApply(desired) {
			t.Errorf("%s: not noticed", damage)
		}
		if diff := cmp.Diff(k.nft("list chain inet holdfast-abc123 ingress"), want); diff != "" {
			t.Errorf("after %s (-got +want):\n%s", damage, diff)
		}
	}
}

func TestLargestPoliciesFitOneTransaction(t *testing.T) {
	k := newKernel(t)
	for name, policy := range map[string]*networkingv1.NetworkPolicy{
		"one rule":   largePolicy(1, MaxEntries/2),
		"many rules": largePolicy(MaxRules-1, MaxEntries/MaxRules/2),
	} {
		w := worldOf(policy)
		desired := []ruleset{w.plan()}
		k.mustApply(desired)
		if k.mustApply(desired) {
			t.Errorf("%s: the kernel's rules differ from the written ones", name)
		}

		want := 0
		for _, r := range policy.Spec.Ingress {
			want += len(r.From)
		}
		if got := strings.Count(k.nft("list ruleset"), "198.18."); got != want {
			t.Errorf("%s: the kernel has %d addresses, want %d", name, got, want)
		}
	}
}
