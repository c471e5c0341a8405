package binder

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// replicas returns n pods of a controller, oldest first. They are pending if node is empty.
func replicas(kind, owner, node string, n int) (pods []*corev1.Pod) {
	for i := range n {
		pods = append(pods, testPod(fmt.Sprint(owner, i), func(p *corev1.Pod) {
			p.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: owner, UID: types.UID(owner), Controller: new(true)}}
			p.CreationTimestamp = metav1.Unix(int64(i), 0)
			p.Spec.NodeName = node
		}))
	}
	return pods
}

func onNode(owner string, n int) []*corev1.Pod  { return replicas("ReplicaSet", owner, "node1", n) }
func waiting(owner string, n int) []*corev1.Pod { return replicas("ReplicaSet", owner, "", n) }

func podNames(pods []*corev1.Pod) (names []string) {
	for _, p := range pods {
		names = append(names, p.Name)
	}
	return names
}

func TestSortFairly(t *testing.T) {
	pending := slices.Concat(waiting("many", 2), waiting("web", 2))
	sortFairly(pending, workload.Count(slices.Concat(onNode("many", 1), pending)))
	if got, want := podNames(pending), []string{"web0", "many0", "web1", "many1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestExtraReplicas(t *testing.T) {
	terminating := onNode("many", 3)
	terminating[0] = asTerminating(terminating[0])
	important := onNode("many", 3)
	for _, p := range important {
		p.Spec.Priority = new(int32(1))
	}
	for name, test := range map[string]struct {
		bound, pending []*corev1.Pod
		want           []string
	}{
		"the youngest replica":       {onNode("many", 3), waiting("many", 9), []string{"many2"}},
		"one is already terminating": {terminating, waiting("many", 9), []string{"many0"}},
		"hung runs of a CronJob":     {replicas("Job", "c-29971234", "node1", 3), replicas("Job", "c-29971235", "", 1), []string{"c-299712342"}},
		"a workload that fits":       {onNode("many", 3), nil, nil},
		"a Job":                      {replicas("Job", "j", "node1", 3), replicas("Job", "j", "", 9), nil},
		"a higher priority":          {important, waiting("many", 9), nil},
		"the shares would swap":      {slices.Concat(onNode("many", 2), onNode("web", 1)), waiting("many", 9), nil},
	} {
		web := waiting("web", 1)
		snap := &snapshot{node: testNode(nil), pods: test.bound, shares: workload.Count(slices.Concat(test.bound, test.pending, web))}
		cause, _ := snap.shares.Oversized(true)
		if got := podNames(extraReplicas(web[0], snap, cause)); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestEvictionBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := waiting("leak", 3)
		next, edited, failed := pods[0], pods[1], pods[2]
		edited.Labels["controller-revision-hash"] = "new"
		failed.Status = corev1.PodStatus{Reason: "Evicted", Conditions: []corev1.PodCondition{{Type: corev1.DisruptionTarget, Reason: corev1.PodReasonTerminationByKubelet}}}

		e := newEvictionBackoff(notify.NewSignal())
		for _, want := range []time.Duration{30 * time.Second, time.Minute} {
			start := time.Now()
			e.observe(next, failed)
			e.observe(failed, failed)
			if e.reason(next) == "" || e.reason(edited) != "" || e.reason(waiting("web", 1)[0]) != "" {
				t.Error("want a backoff for the evicted template only")
			}
			<-e.expired
			if got := time.Since(start); got != want || e.reason(next) != "" {
				t.Errorf("notified after %v with reason %q, want %v and none", got, e.reason(next), want)
			}
		}
	})
}
