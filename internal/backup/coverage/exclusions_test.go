package coverage

import (
	"fmt"
	"strings"
	"testing"
)

func TestManyExcludedPaths(t *testing.T) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "users/%d/cache\n", i)
	}
	if paths, err := ParseExcludePaths(text.String()); err != nil || len(paths) != 5000 {
		t.Errorf("got %d paths (%v), want 5000", len(paths), err)
	}
}
