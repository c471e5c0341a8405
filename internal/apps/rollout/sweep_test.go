package rollout

import (
	"log/slog"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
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
		rolledBack         bool
		want               bool
	}{
		"cannot start":                 {state: "no-image", revision: "old", want: true},
		"crashes":                      {state: "crashing", revision: "old", want: true},
		"was never ready":              {state: "slow", revision: "old", want: true},
		"ready":                        {state: "ready", revision: "old"},
		"recovers from a reboot":       {state: "recovering", revision: "old"},
		"of the present revision":      {state: "crashing", revision: "new"},
		"the owner deletes pods":       {state: "crashing", revision: "old", onDelete: true},
		"OnDelete, rolled back":        {state: "crashing", revision: "old", onDelete: true, rolledBack: true, want: true},
		"OnDelete, ready":              {state: "ready", revision: "old", onDelete: true, rolledBack: true},
		"the controller is not so far": {state: "crashing", revision: "old", outdated: true},
	} {
		t.Run(name, func(t *testing.T) {
			set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", UID: "set"}, Status: appsv1.StatefulSetStatus{UpdateRevision: "new"}}
			if tc.onDelete {
				set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
			}
			if tc.outdated {
				set.Generation++
			}
			pod := ownedPod(tc.state, set)
			pod.Labels[appsv1.StatefulSetRevisionLabel] = tc.revision
			stuck, _ := statefulSetWorkload(set, []*v1.Pod{pod}).stuckPods(tc.rolledBack)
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
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", UID: "job"}}
		s := &Snapshot{now: epoch}
		for state := range strings.FieldsSeq(states) {
			s.pods = append(s.pods, ownedPod(state, job))
		}
		if got := s.cannotStart(jobWorkload(job, s.pods)); got != want {
			t.Errorf("pods %q: got %v, want %v", states, got, want)
		}
	}
}

func TestSweep(t *testing.T) {
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}
	}
	set := &appsv1.StatefulSet{ObjectMeta: meta("db"), Status: appsv1.StatefulSetStatus{UpdateRevision: "new"}}
	cronJob := &batchv1.CronJob{ObjectMeta: meta("backup")}
	job := &batchv1.Job{ObjectMeta: meta("backup-1")}
	job.OwnerReferences = []metav1.OwnerReference{{UID: cronJob.UID, Controller: new(true)}}
	job.Spec.Template.Spec.Hostname = "outdated"

	for key, want := range map[manifest.Key]string{
		{Kind: kindStatefulSet, Namespace: "default", Name: "db"}:    "crashing",
		{Kind: kindCronJob, Namespace: "default", Name: "backup"}:    "backup-1",
		{Kind: kindStatefulSet, Namespace: "default", Name: "other"}: "",
	} {
		client := fake.NewClientset(set, cronJob, job, ownedPod("crashing", set), ownedPod("no-image", job))
		sw := Sweeper{Cluster: &Cluster{Client: client}, Log: slog.New(slog.DiscardHandler)}
		s, err := sw.Cluster.Snapshot(t.Context())
		testkit.Must(t, err)
		again, err := sw.Sweep(t.Context(), s, map[manifest.Key]bool{key: false})
		testkit.Must(t, err)

		var got string
		for _, action := range client.Actions() {
			if deletion, ok := action.(clienttesting.DeleteActionImpl); ok {
				got += deletion.Name
			}
		}
		if got != want || again != (want != "") {
			t.Errorf("%s: got %q deleted and again: %t, want %q", key, got, again, want)
		}
	}
}
