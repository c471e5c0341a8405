//go:build full

package podsync

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestRealRuntimeSwap checks that a swap limit reaches the kernel, at creation and on a resize, although
// the runtime by default allows no swap beside a memory limit.
func TestRealRuntimeSwap(t *testing.T) {
	testenv.Need(t, "cgroup2")
	rt, groups := startRuntime(t)
	w := newWorld(t, func(c *Config) {
		node := c.Node()
		node.CgroupV2, node.LimitedSwap, node.MemoryCapacity, node.SwapCapacity = true, groups.LimitsSwap(), 1024*mib, 512*mib
		c.Runtime, c.Cgroups, c.Node = rt, groups, func() *criconfig.Node { return node }
	})
	w.runtime = rt
	w.pod.Spec.TerminationGracePeriodSeconds = new(int64(1))
	w.main().Image, w.main().Args = demoImage, []string{"sleep", "forever"}
	w.main().Resources.Limits = v1.ResourceList{v1.ResourceMemory: resource.MustParse("128Mi")}
	t.Cleanup(func() {
		if err := w.SyncOrphan(context.WithoutCancel(t.Context()), observed.Pod{UID: w.pod.UID}); err != nil {
			t.Errorf("clean-up: %v", err)
		}
	})
	for _, step := range []struct{ request, want string }{{"32Mi", "16777216"}, {"64Mi", "33554432"}} {
		w.pod = w.pod.DeepCopy()
		w.main().Resources.Requests = v1.ResourceList{v1.ResourceMemory: resource.MustParse(step.request)}
		w.mustSync()
		c := w.newest("main")
		got, err := os.ReadFile(filepath.Join("/sys/fs/cgroup", groups.Container(groups.Group(w.pod), c.ID), criconfig.SwapMax))
		if err != nil || strings.TrimSpace(string(got)) != step.want || c.RestartCount != 0 {
			t.Errorf("request %s: limit %q, %v, after %d restarts; want %s", step.request, got, err, c.RestartCount, step.want)
		}
	}
}
