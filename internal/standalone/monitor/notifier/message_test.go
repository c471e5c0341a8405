package notifier

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestSubjectNamesOnlyAHostDirectory(t *testing.T) {
	host := health.Object{Kind: "Host"}
	for want, p := range map[string]health.Problem{
		"Host: /srv/photos: HostPathNotBackedUp": {Code: health.HostPathNotBackedUp, Object: host, Field: "/srv/photos"},
		"Host: BackupCheckFailed":                {Code: health.BackupCheckFailed, Object: host, Field: "backups.repository"},
	} {
		if got := subject(p); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
