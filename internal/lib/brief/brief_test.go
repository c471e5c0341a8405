package brief

import (
	"strings"
	"testing"
)

func TestList(t *testing.T) {
	for items, want := range map[string]string{
		"":              "",
		"a":             "a",
		"a b c d e":     "a; b; c; d; e",
		"a b c d e f g": "a; b; c; d; e; and 2 more",
	} {
		if got := List(strings.Fields(items), "; "); got != want {
			t.Errorf("%q: got %q, want %q", items, got, want)
		}
	}
}
