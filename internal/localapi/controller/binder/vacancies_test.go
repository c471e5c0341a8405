package binder

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A stepper reconciles on given pods, on a node with two CPUs.
type stepper struct {
	*Binder
	client  *fake.Clientset
	factory informers.SharedInformerFactory
}

func newStepper(t *testing.T, objects ...runtime.Object) stepper {
	t.Helper()
	client := fake.NewSimpleClientset(objects...)
	client.PrependReactor("*", "pods", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, nil })
	f := informers.NewSharedInformerFactory(client, 0)
	b := New(Config{Client: client, Informers: f, Node: "node1", Log: slog.New(slog.DiscardHandler)})
	b.events = &record.FakeRecorder{}
	t.Cleanup(b.stopTimer)
	testkit.Must(t, f.Core().V1().Nodes().Informer().GetStore().Add(testNode(nil)))
	return stepper{b, client, f}
}

// step returns the pods that are bound, and the number of statuses that are written.
func (s stepper) step(t *testing.T, pods ...[]*corev1.Pod) (bound []string, statuses int) {
	t.Helper()
	var items []any
	for _, pod := range slices.Concat(pods...) {
		items = append(items, pod)
	}
	testkit.Must(t, s.factory.Core().V1().Pods().Informer().GetStore().Replace(items, ""))
	s.client.ClearActions()
	testkit.Must(t, s.reconcile(t.Context()))
	for _, action := range s.client.Actions() {
		switch action.GetSubresource() {
		case "binding":
			bound = append(bound, action.(clienttesting.CreateAction).GetObject().(*corev1.Binding).Name)
		case "status":
			statuses++
		}
	}
	return bound, statuses
}

func requesting(amount string, pods []*corev1.Pod) []*corev1.Pod {
	for _, pod := range pods {
		cpu(amount)(pod)
	}
	return pods
}

func TestVacancy(t *testing.T) {
	type pods = []*corev1.Pod
	db := requesting("800m", onNode("db", 2))
	extra := requesting("700m", waiting("extra", 1))
	replacement := requesting("800m", waiting("db", 3)[2:])
	victim := db[1].DeepCopy()
	victim.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Reason: corev1.PodReasonPreemptionByScheduler}}
	writing := func(all pods) pods {
		for _, pod := range all {
			pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db"}}}}
			pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		}
		return requesting("1500m", all)
	}
	important := extra[0].DeepCopy()
	important.Spec.Priority = new(int32(1))

	for name, tt := range map[string]struct {
		replicas      int32 // negative if the workload is deleted
		hasQuota      bool
		before, after pods
		wait          time.Duration
		want          []string
	}{
		"all pods have ended":       {replicas: 2, before: db, after: extra},
		"one of two pods has ended": {replicas: 2, before: db, after: slices.Concat(db[:1], extra)},
		"the replacement comes":     {replicas: 2, before: db, after: slices.Concat(db[:1], extra, replacement), want: []string{"db2"}},
		"what it leaves is free": {
			replicas: 1, before: db[:1], after: slices.Concat(replacement, requesting("1", waiting("later", 4)[3:])), want: []string{"db2", "later3"},
		},
		"no replacement comes": {replicas: 2, before: db, after: extra, wait: vacancyTimeout, want: []string{"extra0"}},
		"it is scaled down":    {replicas: 1, before: db, after: slices.Concat(db[:1], extra), want: []string{"extra0"}},
		"it is deleted":        {replicas: -1, before: db, after: extra, want: []string{"extra0"}},
		"it is renamed":        {replicas: -1, before: writing(onNode("db", 1)), after: slices.Concat(extra, writing(waiting("sql", 2)[1:])), want: []string{"sql1"}},
		"it was preempted":     {replicas: 2, before: pods{db[0], victim}, after: slices.Concat(db[:1], extra), want: []string{"extra0"}},
		"a quota":              {replicas: 2, hasQuota: true, before: db, after: extra, want: []string{"extra0"}},
		"a higher priority":    {replicas: 2, before: db, after: pods{important}, want: []string{"extra0"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var owners []runtime.Object
				if tt.replicas >= 0 {
					owners = append(owners, &appsv1.ReplicaSet{
						ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}, Spec: appsv1.ReplicaSetSpec{Replicas: &tt.replicas},
					})
				}
				if tt.hasQuota {
					owners = append(owners, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "quota"}})
				}
				s := newStepper(t, owners...)
				s.step(t, tt.before)
				got, _ := s.step(t, tt.after)
				if tt.wait > 0 {
					time.Sleep(tt.wait)
					got, _ = s.step(t, tt.after)
				}
				if !slices.Equal(got, tt.want) {
					t.Errorf("got %v bound, want %v", got, tt.want)
				}
			})
		})
	}
}

func TestVacancyOutlastsASlowTermination(t *testing.T) {
	type pods = []*corev1.Pod
	db := requesting("800m", onNode("db", 2))
	extra := requesting("700m", waiting("extra", 1))
	stopping := asTerminating(db[1])
	stopped := stopping.DeepCopy()
	stopped.Status.Phase = corev1.PodSucceeded

	for name, meanwhile := range map[string]pods{
		"both pods are slow":            {asTerminating(db[0]), stopping},
		"one of two pods is slow":       {stopping},
		"an ended pod stays in the API": {db[0], stopped},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStepper(t, &appsv1.ReplicaSet{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}, Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))},
				})
				s.step(t, db)
				remaining := slices.DeleteFunc(slices.Clone(meanwhile), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })
				for i, onNode := range []pods{meanwhile, meanwhile, remaining} {
					if got, _ := s.step(t, onNode, extra); len(got) > 0 {
						t.Fatalf("step %d: got %v bound, want the places reserved", i, got)
					}
					time.Sleep(4 * vacancyTimeout)
				}
				if got, _ := s.step(t, remaining, extra); len(got) != 1 {
					t.Errorf("got %v bound, want the vacancies to have ended", got)
				}
			})
		})
	}
}

func TestShortageIsDescribed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStepper(t)
		extra := requesting("1500m", waiting("extra", 1))
		db, web := requesting("1200m", onNode("db", 1)), requesting("100m", onNode("web", 1))
		s.step(t, extra, db)
		if _, statuses := s.step(t, extra, db, web); statuses != 0 {
			t.Error("each change of the numbers is written")
		}

		time.Sleep(detailsPeriod)
		s.step(t, extra, db, web)
		const want = "0/1 nodes are available: 1 Insufficient cpu. cpu: 1500m requested, 700m of 2 free, ReplicaSet default/db has 1200m, ReplicaSet default/web has 100m."
		if got := s.reported[extra[0].UID].text(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestStoppedWorkloadKeepsItsPlace(t *testing.T) {
	for _, hasRestarted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newStepper(t) // The workload is deleted.
			db, extra := requesting("800m", onNode("db", 2)), requesting("700m", waiting("extra", 1))
			kept := workload.Places{}.With(workload.Of(db[0]), db)
			s.keptPlaces = func(context.Context) (workload.Places, error) { return kept, nil }
			if !hasRestarted {
				s.step(t, db)
			}

			for range 3 {
				if got, _ := s.step(t, extra); len(got) > 0 {
					t.Fatalf("restarted: %t: during the stop: got %q bound, want none", hasRestarted, got)
				}
				time.Sleep(time.Hour)
			}
			kept = nil
			if got, _ := s.step(t, extra); len(got) != 1 {
				t.Errorf("restarted: %t: after the workload's removal: got %q bound, want the waiting pod", hasRestarted, got)
			}
		})
	}
}

func TestKeptPlacePassesToAnotherWorkload(t *testing.T) {
	s := newStepper(t)
	db, extra := requesting("800m", onNode("db", 2)), requesting("700m", waiting("extra", 1))
	renamed := requesting("800m", waiting("pg", 1)) // The second pod does not exist yet.
	kept := workload.Places{}.With(workload.Of(db[0]), db)
	s.keptPlaces = func(context.Context) (workload.Places, error) { return kept, nil }
	s.step(t, db)
	s.step(t, extra)

	kept = kept.Renamed(workload.Of(db[0]), workload.Of(renamed[0]))
	if got, _ := s.step(t, extra, renamed); !slices.Equal(got, []string{renamed[0].Name}) {
		t.Errorf("got %q bound, want only the renamed workload's pod", got)
	}
}
