package lifecycle

import "testing"

func TestCauseOmitsTheAdvice(t *testing.T) {
	lookalike := factsOf("ext4")
	lookalike.Lookalike = "/mnt/old; wipe it"
	for want, f := range map[string]Facts{
		"is not empty (ext4)":        factsOf("ext4"),
		"may contain a claim's data": factsOf("ext4 used"),
		`is indistinguishable from the used volume that was at "/mnt/old; wipe it"`: lookalike,
	} {
		_, reason := contentPolicy(f)
		if got := (Status{Reason: reason}).Cause(); got != want || got == reason {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
