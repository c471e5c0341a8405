package eviction

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// slowRuntime delays the responses of a host.
type slowRuntime struct {
	*host
	statsTake, imageFSTakes time.Duration
}

func (s slowRuntime) ContainerStats(ctx context.Context) ([]*runtimeapi.ContainerStats, error) {
	list, _ := s.host.ContainerStats(ctx)
	retry.Sleep(ctx, s.statsTake)
	return list, ctx.Err()
}

func (s slowRuntime) ImageFS(ctx context.Context) (*runtimeapi.ImageFsInfoResponse, error) {
	info, _ := s.host.ImageFS(ctx)
	retry.Sleep(ctx, s.imageFSTakes)
	return info, ctx.Err()
}

func TestSlowRuntime(t *testing.T) {
	for name, test := range map[string]struct {
		runtime  slowRuntime
		settings Settings
		limit    int64
	}{
		"a limit":                 {slowRuntime{statsTake: 7 * time.Second}, hard(), 100},
		"a limit, very slow":      {slowRuntime{statsTake: 90 * time.Second}, hard(), 100},
		"pressure":                {slowRuntime{statsTake: 7 * time.Second}, hard("imagefs.available", "900"), 1000},
		"the mount point is slow": {slowRuntime{imageFSTakes: 7 * time.Second}, hard("imagefs.available", "900"), 1000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("a", layer(300, 1), mayHave(test.limit)))
				test.runtime.host = h
				start(t, h, test.settings, func(c *Config) { c.Runtime = test.runtime })
				time.Sleep(2 * time.Minute)
				h.do(func() {
					if !slices.Contains(h.log, "kill a in 1s") {
						t.Errorf("the pod was not evicted: %v", h.log)
					}
				})
			})
		})
	}
}

func TestWhichPodsAreCandidates(t *testing.T) {
	deleted := func(s *subject) { s.pod.DeletionTimestamp = new(metav1.Now()) }
	for name, test := range map[string]struct {
		change      func(*subject)
		state       lifecycle.State
		spareStatic bool
		want        []string
	}{
		"a deleted pod in its grace period, once": {deleted, lifecycle.Terminating, false, []string{"big", "small"}},
		"a pod that stops for another reason":     {func(*subject) {}, lifecycle.Terminating, false, []string{"small"}},
		"a static pod":                            {static, lifecycle.Syncing, false, []string{"big", "small"}},
		"a static pod in a cluster":               {static, lifecycle.Syncing, true, []string{"small"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("big", memory(400), test.change), subjectOf("small", memory(50)))
				h.pods["big"].state = test.state
				h.slow = 5 * time.Minute
				start(t, h, hard("memory.available", "100"), func(c *Config) { c.SpareStaticPods = test.spareStatic })
				time.Sleep(10 * time.Minute)
				var got []string
				h.do(func() {
					for _, line := range h.log {
						if words := strings.Fields(line); words[0] == "kill" {
							got = append(got, words[1])
						}
					}
				})
				if !slices.Equal(got, test.want) {
					t.Errorf("evicted %v, want %v", got, test.want)
				}
			})
		})
	}
}
