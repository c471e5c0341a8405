package binder

import (
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
)

func TestShortageNamesNoForeignWorkloadToALimitedUser(t *testing.T) {
	pod := requesting("1", waiting("web", 1))[0]
	foreign := requesting("1", onNode("db", 1))
	foreign[0].Namespace = "other"

	for level, want := range map[string]string{
		"":           "cpu: 1 requested, 500m of 2 free, ReplicaSet other/db has 1, ReplicaSet default/cache has 500m",
		"restricted": "cpu: 1 requested, 500m of 2 free, ReplicaSet default/cache has 500m, other workloads have 1",
	} {
		snap := &snapshot{
			node: testNode(nil), pods: slices.Concat(foreign, requesting("500m", onNode("cache", 1))),
			namespaces: map[string]labels.Set{"default": {"pod-security.kubernetes.io/enforce": level}},
		}
		if got := shortages(pod, snap, resourceReasons(pod, snap)); got != want {
			t.Errorf("level %q: got %q, want %q", level, got, want)
		}
	}
}
