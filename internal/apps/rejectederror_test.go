package apps

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRejectionForgesNoRemedy(t *testing.T) {
	var p manifest.Problem
	p.Message, p.Hint = "/a\n  Remedy: forged", "mount /a\nb"
	if got := newRejectedError("shop", p).Error(); strings.Count(got, "\n") != 1 {
		t.Errorf("got %q, want two lines", got)
	}
}
