package eviction

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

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
		limit    string
	}{
		"a limit":                 {slowRuntime{statsTake: 7 * time.Second}, hard(), "100"},
		"a limit, very slow":      {slowRuntime{statsTake: 90 * time.Second}, hard(), "100"},
		"pressure":                {slowRuntime{statsTake: 7 * time.Second}, hard("imagefs.available", "900"), "1000"},
		"the mount point is slow": {slowRuntime{imageFSTakes: 7 * time.Second}, hard("imagefs.available", "900"), "1000"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := subjectOf("a", layer(300, 1))
				s.pod.Spec.Containers[0].Resources.Limits = v1.ResourceList{v1.ResourceEphemeralStorage: resource.MustParse(test.limit)}
				h := newHost(s)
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
