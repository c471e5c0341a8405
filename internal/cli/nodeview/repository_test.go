package nodeview

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestRevisionsShowTheLastError(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, test := range []struct {
		source control.Source
		want   bool
	}{
		{control.Source{Message: "401 Unauthorized", Since: now}, true},
		{control.Source{Message: "the settings no longer name the repository"}, false},
	} {
		test.source.Repository = &control.Repository{}
		var out strings.Builder
		printRevisions(&out, test.source, nil, now)
		if got := strings.Contains(out.String(), "Last error    "+test.source.Message); got != test.want {
			t.Errorf("got %q, want a line with the error: %t", out.String(), test.want)
		}
	}
}
