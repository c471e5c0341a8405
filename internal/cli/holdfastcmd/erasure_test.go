package holdfastcmd

import (
	"strings"
	"testing"
)

func TestAskBeforeErasing(t *testing.T) {
	var out strings.Builder
	confirm := askBeforeErasing(strings.NewReader("yes\n"), &out)
	for range 2 {
		if err := confirm(t.Context(), []string{"a/db: ERASED"}); err != nil {
			t.Fatal(err)
		}
	}
	if got := strings.Count(out.String(), "a/db: ERASED"); got != 1 {
		t.Errorf("got %d questions, want 1", got)
	}
	if confirm(t.Context(), []string{"a/other: ERASED"}) == nil {
		t.Error("another erasure was accepted without an answer")
	}
}
