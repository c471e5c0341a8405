package applier

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

func TestSharedLists(t *testing.T) {
	custom := schema.GroupKind{Group: "example.com", Kind: "Database"}
	for name, test := range map[string]struct {
		first, second schema.GroupKind
		pause         time.Duration
		wantLists     int
	}{
		"one kind":          {configMapKind, configMapKind, 0, 1},
		"after a while":     {configMapKind, configMapKind, listLifetime, 2},
		"another kind":      {configMapKind, namespaceKind, 0, 2},
		"StatefulSets":      {statefulSetKind, statefulSetKind, 0, 2},
		"a custom resource": {custom, custom, 0, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var shared *sharedLists
			lists := 0
			for _, kind := range []schema.GroupKind{test.first, test.second} {
				shared = shared.forKind(kind)
				_, _ = listOnce(shared, collection{claimKind, "default"}, func() ([]object, error) {
					lists++
					return nil, nil
				})
				time.Sleep(test.pause)
			}
			if lists != test.wantLists {
				t.Errorf("%s: got %d lists, want %d", name, lists, test.wantLists)
			}
		})
	}
}
