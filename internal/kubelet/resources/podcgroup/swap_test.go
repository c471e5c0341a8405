package podcgroup

import (
	"testing"
	"testing/fstest"
)

func TestAccountsSwap(t *testing.T) {
	for name, tt := range map[string]struct {
		hierarchy fstest.MapFS
		want      bool
	}{
		"accounting":    {fstest.MapFS{"a/memory.max": {}, "a/memory.swap.max": {}}, true},
		"no accounting": {fstest.MapFS{"a/memory.max": {}}, false},
		"no cgroup yet": {fstest.MapFS{"cgroup.procs": {}}, true},
	} {
		if got := accountsSwap(tt.hierarchy); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
