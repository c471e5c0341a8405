package holdfastcmd

import (
	"io"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
)

func TestPostponedCheck(t *testing.T) {
	now := time.Now()
	for _, test := range []struct {
		name      string
		checked   time.Time
		mustCheck bool
		wantErr   bool
	}{
		{"it was done", now, true, false},
		{"it was postponed", now.Add(-time.Hour), true, true},
		{"it was not requested", now.Add(-time.Hour), false, false},
	} {
		done := backup.Uploaded{Status: offsite.Status{Succeeded: now, Check: offsite.Task{Attempted: test.checked}}}
		if err := reportUpload(newMeter(io.Discard), done, test.mustCheck); (err != nil) != test.wantErr {
			t.Errorf("%s: got %v", test.name, err)
		}
	}
}
