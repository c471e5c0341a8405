package applier

import "testing"

func TestMentionsImmutable(t *testing.T) {
	for message, want := range map[string]bool{
		`spec.selector: Invalid value: {}: field is immutable`:                  true,
		`spec: Forbidden: spec is immutable after creation`:                     true,
		`Job.batch "immutable" is invalid: spec.parallelism: Invalid value: -1`: false,
		`cannot apply Job immutable-backup`:                                     false,
	} {
		if got := MentionsImmutable(message); got != want {
			t.Errorf("%s: got %t, want %t", message, got, want)
		}
	}
}

func TestTerminationIsTransient(t *testing.T) {
	if err := TerminatingError("Secret default/db"); !IsTransient(err.Error()) {
		t.Errorf("%v: got a lasting failure", err)
	}
}
