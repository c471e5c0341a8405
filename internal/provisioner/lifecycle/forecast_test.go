package lifecycle

import (
	"strings"
	"testing"
)

func TestWithdrawal(t *testing.T) {
	for facts, want := range map[string]bool{
		"available adopted":              false,
		"available adopted ext4":         false,
		"available adopted on-root-disk": false,
		"available offered":              false,
		"available adopted gone":         true,
		"available adopted shared":       true,
		"available adopted pool":         true,
		"available adopted mounted":      true,
		"available adopted shrunk":       true,
		"bound adopted gone":             false,
	} {
		f := factsOf(facts)
		if settled := settle(t, f).Action == Withdraw; settled != want {
			t.Errorf("%s: the provisioner withdraws it: %t, want %t", facts, settled, want)
		}
		f.Findings = nil // The check does not read the volume.
		if got := Withdrawal(f); (got != "") != want {
			t.Errorf("%s: got %q, want a reason: %t", facts, got, want)
		}
	}
}

func TestConditionsOfWipe(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Facts)
		want   string // the end of the reason
	}{
		"none":             {func(*Facts) {}, "and offered again"},
		"a custom cleaner": {func(f *Facts) { f.Class.BlockCleanerCommand = []string{"/bin/true"} }, "its result is verified"},
		"no serial number": {func(f *Facts) { f.Entry.Identity.Serial = "" }, "wiped only on request"},
	} {
		f := factsOf("bound adopted")
		tc.change(&f)
		if outcome, reason := AtRelease(f); outcome != OutcomeWiped || !strings.HasSuffix(reason, tc.want) {
			t.Errorf("%s: got %s %q, want %s and a reason that ends in %q", name, outcome, reason, OutcomeWiped, tc.want)
		}
	}
}
