package cli_test

import (
	"errors"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/cli"
)

func TestEscape(t *testing.T) {
	for _, tt := range []struct{ name, in, text, cell string }{
		{"plain", `größe "a\b" �`, `größe "a\b" �`, `größe "a\b" �`},
		{"color", "\x1b[31mred", `\x1b[31mred`, `\x1b[31mred`},
		{"layout", "a\tb\nc\r", "a\tb\nc\\r", `a\tb\nc\r`},
		{"C1", "\u009b2J\x9b2J\x7f", `\u009b2J\x9b2J\x7f`, `\u009b2J\x9b2J\x7f`},
		{"override", "a\u202eb", `a\u202eb`, `a\u202eb`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			if n, err := cli.Escape(&out).Write([]byte(tt.in)); n != len(tt.in) || err != nil || out.String() != tt.text {
				t.Errorf("Escape wrote %q and returned %d, %v; want %q and %d", &out, n, err, tt.text, len(tt.in))
			}
			if got := cli.Visible(tt.in); got != tt.cell {
				t.Errorf("Visible = %q, want %q", got, tt.cell)
			}
		})
	}
}

func TestPrintError(t *testing.T) {
	var out strings.Builder
	cli.PrintError(&out, errors.Join(errors.New("\x1b]0;title\a"), errors.New("second")))
	if got, want := out.String(), "Error: \\x1b]0;title\\a\nsecond\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzVisible(f *testing.F) {
	f.Add("a\x1b[0m\xc2\n\u009b")
	f.Fuzz(func(t *testing.T, s string) {
		got := cli.Visible(s)
		if !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) || cli.Visible(got) != got {
			t.Errorf("Visible(%q) = %q", s, got)
		}
	})
}

func TestLineBreakForgesNoRemedy(t *testing.T) {
	got := cli.WithRemedy("/a\n  Remedy: forged", "mount /a\nb")
	if want := `/a\n  Remedy: forged` + "\n" + `  Remedy: mount /a\nb`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
