package stats

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

func (w *world) DiskIO(string, []int) (read, written cgroupfs.Value) {
	return cgroupfs.Value{N: 1, Known: true}, cgroupfs.Value{N: 2, Known: true}
}

func (w *world) Throttling(group string) (periods, throttled cgroupfs.Value) {
	known := group == "/pods/podu/new"
	return cgroupfs.Value{N: 10, Known: known}, cgroupfs.Value{N: 4, Known: known}
}

func TestActivity(t *testing.T) {
	const absent = resourcemetrics.Absent
	limited := v1.ResourceRequirements{Limits: v1.ResourceList{v1.ResourceCPU: resource.MustParse("100m")}}
	for name, test := range map[string]struct {
		spec               v1.PodSpec
		periods, throttled int64
	}{
		"no limit":                  {v1.PodSpec{Containers: []v1.Container{{Name: "app"}}}, absent, absent},
		"limit of a container":      {v1.PodSpec{Containers: []v1.Container{{Name: "app", Resources: limited}}}, 10, 4},
		"limit of the pod":          {v1.PodSpec{Containers: []v1.Container{{Name: "app"}}, Resources: &limited}, 10, 4},
		"limited but never started": {v1.PodSpec{Containers: []v1.Container{{Name: "app"}, {Name: "later", Resources: limited}}}, absent, absent},
	} {
		t.Run(name, func(t *testing.T) {
			collection, _ := collectOnce(t, newWorld(), func(pod *v1.Pod) { pod.Spec = test.spec })
			got := collection.activity["u"]
			want := resourcemetrics.Activity{Time: got.Time, Read: 1, Written: 2, Periods: test.periods, Throttled: test.throttled}
			if got != want || got.Time == 0 {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

func TestActivityCountsFromThePodsStart(t *testing.T) {
	const started, sandboxCreated = 1_570_000_000, 1_580_000_000
	collection, _ := collectOnce(t, newWorld(), func(pod *v1.Pod) { pod.Status.StartTime = new(metav1.Unix(started, 0)) })
	var got int64
	_, err := resourcemetrics.DecodeCompact(string(collection.encodeCompact()), 100, func(pod *resourcemetrics.Pod) error {
		got = pod.Start
		return nil
	})
	if err != nil || got != started*1000 {
		t.Errorf("got the start %d ms, %v; want that of the pod's status", got, err)
	}
	if got := collection.Summary.Pods[0].StartTime.Unix(); got != sandboxCreated {
		t.Errorf("the Summary has the start %d, want the creation of the sandbox", got)
	}
}
