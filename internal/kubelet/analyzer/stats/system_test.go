package stats

import (
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// A configured cgroup replaces the process, and one that does not exist is reported.
func TestSystemCgroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.broken["/missing"] = fs.ErrNotExist
		cfg := w.config()
		cfg.System = SystemCgroups{Kubelet: "/missing", Runtime: "runtime.slice", Misc: "/system.slice"}
		c, stop := run(t, cfg)
		defer stop()
		s := last(t, c).Summary
		if got, want := systemNames(s), []string{"runtime", "misc", "pods"}; !slices.Equal(got, want) {
			t.Fatalf("system containers %v, want %v", got, want)
		}
		if runtime := s.Node.SystemContainers[0]; *runtime.Memory.WorkingSetBytes != 900 || runtime.StartTime.Unix() != 1_550_000_000 {
			t.Errorf("runtime = %+v, want the cgroup's memory and the process's start time", runtime)
		}
		if !strings.Contains(w.log.String(), "cgroup of kubelet") {
			t.Errorf("the missing cgroup is not logged:\n%s", &w.log)
		}
	})
}
