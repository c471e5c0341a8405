package coverage

import (
	"math"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"
)

func TestOverflow(t *testing.T) {
	for name, test := range map[string]struct {
		costs map[string]int64
		limit int64
		want  []string
	}{
		"all fit":                   {map[string]int64{"a/1": 5, "b/1": 5}, 10, nil},
		"many small claims":         {map[string]int64{"a/1": 4, "b/1": 2, "b/2": 2, "b/3": 2, "b/4": 2}, 10, []string{"b/4"}},
		"the most costly claim":     {map[string]int64{"a/1": 1, "b/1": 9, "b/2": 2}, 10, []string{"b/1"}},
		"two namespaces share":      {map[string]int64{"a/1": 4, "a/2": 4, "b/1": 4, "b/2": 4, "c/1": 2}, 10, []string{"a/2", "b/2"}},
		"costs whose sum overflows": {map[string]int64{"a/1": 1, "b/1": math.MaxInt64, "b/2": math.MaxInt64}, 10, []string{"b/1", "b/2"}},
		"nothing fits":              {map[string]int64{"a/1": 1}, -5, []string{"a/1"}},
	} {
		if got := sets.List(Overflow(test.costs, test.limit)); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
