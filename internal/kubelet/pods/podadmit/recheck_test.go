package podadmit

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRecheckStaleNode(t *testing.T) {
	for name, test := range map[string]struct {
		stale, fresh string // the reasons before and after the refresh
		static       bool
		unregistered bool
		wantWait     bool
	}{
		"admitted":                {},
		"label added":             {stale: "NodeAffinity", wantWait: true},
		"label still missing":     {stale: "NodeAffinity", fresh: "NodeAffinity", wantWait: true},
		"taint removed":           {stale: "TaintToleration", wantWait: true},
		"extended resource added": {stale: "OutOfexample.com/dongle", wantWait: true},
		"CPU":                     {stale: "OutOfcpu"},
		"static pod":              {stale: "NodeAffinity", static: true},
		"no Node to read":         {stale: "NodeAffinity", unregistered: true},
	} {
		t.Run(name, func(t *testing.T) {
			pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "u1"}}
			if test.static {
				pod.Annotations = map[string]string{"kubernetes.io/config.source": "file"}
			}
			done, reads, current := make(chan struct{}), 0, test.stale
			if test.unregistered {
				close(done)
			}
			admit := RecheckStaleNode(
				func() <-chan struct{} { reads++; return done },
				func(*v1.Pod, []*v1.Pod) Decision { return Decision{Reason: current} },
			)
			for range 2 {
				if got := admit(pod, nil); got.Reason != test.stale || got.Wait != test.wantWait {
					t.Fatalf("got %+v, want reason %q, wait %t", got, test.stale, test.wantWait)
				}
			}
			if !test.wantWait {
				return
			}
			current = test.fresh
			close(done)
			if got := admit(pod, nil); got.Reason != test.fresh || got.Wait {
				t.Errorf("after the refresh: got %+v, want reason %q", got, test.fresh)
			}
			if reads != 1 {
				t.Errorf("got %d reads of the Node, want 1", reads)
			}
		})
	}
}
