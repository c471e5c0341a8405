package holdfastcmd

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestOmitsRootDir(t *testing.T) {
	for hint, want := range map[string]bool{
		"free disk space":                                         false,
		`run "holdfast down"`:                                     true,
		`run "holdfast down --root-dir /srv/a"`:                   false,
		`run "holdfast down --root-dir /srv/a" and "holdfast up"`: true,
	} {
		if got := omitsRootDir([]health.Problem{{Hint: hint}}); got != want {
			t.Errorf("%s: got %t, want %t", hint, got, want)
		}
	}
}
