package standalone

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFirstDifference(t *testing.T) {
	now := time.Date(2025, time.January, 10, 12, 0, 0, 0, time.UTC)
	for _, test := range []struct{ a, b, want string }{
		{"UTC", "Asia/Tokyo", "2025-01-10"},
		{"UTC", "Europe/London", "2025-03-30"},
		{"UTC", "Etc/UTC", ""},
		{"Europe/Paris", "Europe/Berlin", ""},
	} {
		a, err := time.LoadLocation(test.a)
		testkit.Must(t, err)
		b, err := time.LoadLocation(test.b)
		testkit.Must(t, err)

		var got string
		if at, differs := firstDifference(a, b, now); differs {
			got = at.Format(time.DateOnly)
		}
		if got != test.want {
			t.Errorf("%s and %s: got %q, want %q", test.a, test.b, got, test.want)
		}
	}
}
