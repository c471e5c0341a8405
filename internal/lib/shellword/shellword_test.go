package shellword

import "testing"

func TestQuote(t *testing.T) {
	for in, want := range map[string]string{
		"/srv/node":  "/srv/node",
		"/srv/my $x": `'/srv/my $x'`,
		"/srv/it's":  `'/srv/it'\''s'`,
		"":           "''",
		`a\';id;#`:   `'a'\\''\'';id;#'`,
		"=ls":        "'=ls'",
		"a=b":        "a=b",
	} {
		if got := Quote(in); got != want {
			t.Errorf("Quote(%q) = %s, want %s", in, got, want)
		}
	}
}
