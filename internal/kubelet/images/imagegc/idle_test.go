package imagegc

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Workloads name the images a and b, and nothing uses c.
func TestIdleImages(t *testing.T) {
	collect := func(ctx context.Context, c *Collector) { _ = c.collect(ctx) } // The disk stays too full.
	deleteUnused := func(ctx context.Context, c *Collector) { _ = c.DeleteUnused(ctx) }
	deleteIdle := func(ctx context.Context, c *Collector) {
		deleteUnused(ctx, c)
		removed, err := c.DeleteIdle(ctx)
		if !removed || err != nil {
			t.Errorf("DeleteIdle: got %t, %v", removed, err)
		}
	}
	byAge := Policy{HighThresholdPercent: 100, MaxAge: time.Hour}
	errAPI := errors.New("the API is down")
	for name, tc := range map[string]struct {
		policy   Policy
		usersErr error
		act      func(context.Context, *Collector)
		want     string
	}{
		"a full disk":                       {act: collect, want: "c"},
		"the maximum age":                   {policy: byAge, act: collect, want: "c"},
		"disk pressure":                     {act: deleteUnused, want: "c"},
		"an eviction would follow":          {act: deleteIdle, want: "ca"},
		"unknown users":                     {usersErr: errAPI, act: collect},
		"unknown users, before an eviction": {usersErr: errAPI, act: deleteIdle, want: "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &host{capacity: 100, other: 97, images: []*runtimeapi.Image{
				{Id: "a", Size: 1, RepoTags: []string{"nightly:1"}}, {Id: "b", Size: 1, RepoDigests: []string{"stopped@1"}}, {Id: "c", Size: 1},
			}}
			c := New(Config{
				Policy: tc.policy, Runtime: m, Space: m.space, DesiredImages: m.desiredImages, Events: &record.FakeRecorder{},
				Node: &v1.ObjectReference{}, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
			})
			c.SetUsers(func(context.Context) (func([]string) bool, error) {
				return func(refs []string) bool {
					return slices.Contains(refs, "nightly:1") || slices.Contains(refs, "stopped@1")
				}, tc.usersErr
			})
			_, err := c.scan(t.Context(), time.Now())
			testkit.Must(t, err)
			time.Sleep(2 * time.Hour)

			tc.act(t.Context(), c)
			if got := m.gone(); got != tc.want {
				t.Errorf("%s: removed %q, want %q", name, got, tc.want)
			}
		})
	}
}
