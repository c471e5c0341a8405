package cli_test

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli"
)

func TestConfirm(t *testing.T) {
	for input, want := range map[string]bool{"yes\n": true, "\tyes \r\n": true, "yes": true, "": false, "y\n": false, "no\nyes\n": false} {
		var out strings.Builder
		if got := cli.Confirm(strings.NewReader(input), &out, "Erase \x1b? "); got != want {
			t.Errorf("input %q: got %t, want %t", input, got, want)
		}
		if got, want := out.String(), `Erase \x1b? `; got != want {
			t.Errorf("printed %q, want %q", got, want)
		}
	}
}
