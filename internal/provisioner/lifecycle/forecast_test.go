package lifecycle

import "testing"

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
