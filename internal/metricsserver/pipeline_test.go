package metricsserver

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

func TestCoversClaims(t *testing.T) {
	var pods inventory.Pods
	for name, node := range map[string]string{"db": "a", "queue": "a", "moved": "b"} {
		var pod inventory.PartialPod
		pod.Metadata.Name, pod.Spec.NodeName = name, node
		pod.Spec.Volumes = []inventory.PartialVolume{{Claim: &struct{}{}}}
		pods.Put(&pod)
	}
	measured := func(name string) store.PodDisk {
		return store.PodDisk{Name: name, Volumes: []store.Volume{{Claim: name}}}
	}
	for name, test := range map[string]struct {
		reported []store.PodDisk
		want     bool
	}{
		"all are measured":             {[]store.PodDisk{measured("db"), measured("queue")}, true},
		"a pod was deleted":            {[]store.PodDisk{measured("db"), measured("old"), measured("queue")}, true},
		"a pod was replaced":           {[]store.PodDisk{measured("db"), measured("old")}, false},
		"a pod is on another node":     {[]store.PodDisk{measured("db"), measured("moved")}, false},
		"a volume is not measured yet": {[]store.PodDisk{measured("db"), {Name: "queue"}}, false},
	} {
		if got := coversClaims(&pods, "a", &store.Disk{Pods: test.reported}); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
