package rollout

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func ownedPod(state string, owner metav1.Object) *v1.Pod {
	pod := podIn(state, state, epoch)
	pod.OwnerReferences = []metav1.OwnerReference{{UID: owner.GetUID(), Controller: new(true)}}
	return pod
}

func TestStuckPods(t *testing.T) {
	for name, tc := range map[string]struct {
		state, revision    string
		onDelete, outdated bool
		want               bool
	}{
		"cannot start":                 {state: "no-image", revision: "old", want: true},
		"crashes":                      {state: "crashing", revision: "old", want: true},
		"was never ready":              {state: "slow", revision: "old", want: true},
		"ready":                        {state: "ready", revision: "old"},
		"recovers from a reboot":       {state: "recovering", revision: "old"},
		"of the present revision":      {state: "crashing", revision: "new"},
		"the owner deletes pods":       {state: "crashing", revision: "old", onDelete: true},
		"the controller is not so far": {state: "crashing", revision: "old", outdated: true},
	} {
		t.Run(name, func(t *testing.T) {
			set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{UID: "set"}, Status: appsv1.StatefulSetStatus{UpdateRevision: "new"}}
			if tc.onDelete {
				set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
			}
			if tc.outdated {
				set.Generation++
			}
			pod := ownedPod(tc.state, set)
			pod.Labels[appsv1.StatefulSetRevisionLabel] = tc.revision
			stuck, _ := stuckPods(set, []*v1.Pod{pod})
			if got := len(stuck) > 0; got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestJobCannotStart(t *testing.T) {
	for states, want := range map[string]bool{
		"no-image":          true,
		"too-large":         true,
		"":                  false,
		"creating":          false,
		"slow":              false,
		"crashing":          false,
		"no-image slow":     false,
		"no-image creating": false,
	} {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{UID: "job"}}
		s := &Snapshot{now: epoch}
		for state := range strings.FieldsSeq(states) {
			s.pods = append(s.pods, ownedPod(state, job))
		}
		if got := s.cannotStart(jobWorkload(job, s.pods)); got != want {
			t.Errorf("pods %q: got %v, want %v", states, got, want)
		}
	}
}
