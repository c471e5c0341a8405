//go:build full

package utilchains

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The chains are created once, ahead of the host's rules, and again after a flush.
func TestReconcile(t *testing.T) {
	testenv.Need(t, "root", "iptables")
	testenv.EnterNewNetNS(t)
	run := func(table string, args ...string) string {
		t.Helper()
		out, err := iptables.Run(t.Context(), table, args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	check := func(complete bool) {
		t.Helper()
		if err := reconcile(t.Context(), iptables.IPv4, complete); err != nil {
			t.Fatal(err)
		}
		for table, want := range map[string][]string{
			"mangle": {"-N KUBE-IPTABLES-HINT", "-N KUBE-KUBELET-CANARY"},
			"nat":    {"-N KUBE-KUBELET-CANARY"},
			"filter": {
				"-N KUBE-FIREWALL", "-N KUBE-KUBELET-CANARY", "-A INPUT -j KUBE-FIREWALL", "-A INPUT -j ACCEPT", "-A OUTPUT -j KUBE-FIREWALL",
				`-A KUBE-FIREWALL ! -s 127.0.0.0/8 -d 127.0.0.0/8 -m comment --comment "block incoming localnet connections" -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP`,
			},
		} {
			got := slices.DeleteFunc(strings.Split(run(table, "-S"), "\n"), func(line string) bool { return line == "" || strings.HasPrefix(line, "-P") })
			if diff := cmp.Diff(got, want); diff != "" {
				t.Errorf("table %s: got (-), want (+):\n%s", table, diff)
			}
		}
	}
	run("filter", "-A", "INPUT", "-j", "ACCEPT")
	check(false)
	check(false) // as after a restart of the kubelet

	for _, table := range []string{"mangle", "nat", "filter"} {
		run(table, "-F")
		run(table, "-X")
	}
	run("filter", "-A", "INPUT", "-j", "ACCEPT")
	check(true)

	if err := reconcile(t.Context(), iptables.IPv6, false); err != nil {
		t.Fatal(err)
	}
	if !hasChain(t.Context(), iptables.IPv6, "mangle", hint) || hasChain(t.Context(), iptables.IPv6, "filter", firewall) {
		t.Errorf("IPv6 must have %s and no %s", hint, firewall)
	}
}
