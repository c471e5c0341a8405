package api

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func TestPodStorageHasTheTimeOfItsMeasurement(t *testing.T) {
	received := time.Now().Truncate(time.Second)
	walked := received.Add(-10 * time.Minute)
	for name, tc := range map[string]struct {
		reported int64
		want     time.Time
	}{
		"an old walk":                 {walked.UnixMilli(), walked},
		"the kubelet reports no time": {0, received},
		"the node's clock is ahead":   {received.Add(time.Hour).UnixMilli(), received},
	} {
		r := newRig(false)
		r.addPod("shop", "web", "n", nil)
		r.addNode("n", nil, store.Usage{}, nil, &store.Disk{Received: received, Pods: []store.PodDisk{{Namespace: "shop", Name: "web", EphemeralTime: tc.reported}}})
		got := decode[v1alpha1.PodStorageMetrics](t, r.get(t, extended+"/namespaces/shop/podstoragemetrics/web", ""))
		if !got.Timestamp.Time.Equal(tc.want) {
			t.Errorf("%s: got %v, want %v", name, got.Timestamp, tc.want)
		}
	}
}
