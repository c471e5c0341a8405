package holdfastcmd

import (
	"io"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/upload"
)

func TestPostponedCheck(t *testing.T) {
	for _, test := range []struct {
		name      string
		checked   bool
		mustCheck bool
		wantErr   bool
	}{
		{"it was done", true, true, false},
		{"it was postponed", false, true, true},
		{"it was not requested", false, false, false},
	} {
		done := upload.Result{Checked: test.checked}
		if err := reportUpload(newMeter(io.Discard), done, test.mustCheck); (err != nil) != test.wantErr {
			t.Errorf("%s: got %v", test.name, err)
		}
	}
}
