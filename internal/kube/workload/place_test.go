package workload

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestPlacesWith(t *testing.T) {
	db, web := Key{"StatefulSet", "default", "db"}, Key{"Deployment", "default", "web"}
	place := func(key Key, uid types.UID) Place {
		return Place{Workload: key, PodUID: uid, Requests: v1.ResourceList{v1.ResourceCPU: resource.MustParse("300m")}, Priority: 7}
	}
	pod := func(p Place, change func(*v1.Pod)) *v1.Pod {
		pod := p.Pod()
		pod.Spec.NodeName = "node"
		change(pod)
		return pod
	}
	bound := func(*v1.Pod) {}
	before := Places{place(db, "old"), place(web, "old")}

	for name, tt := range map[string]struct {
		pods []*v1.Pod
		want Places
	}{
		"replaced":         {[]*v1.Pod{pod(place(web, "a"), bound), pod(place(web, "b"), bound)}, Places{place(db, "old"), place(web, "a"), place(web, "b")}},
		"another workload": {[]*v1.Pod{pod(place(db, "a"), bound)}, before},
		"pending":          {[]*v1.Pod{place(web, "a").Pod()}, before},
		"failed":           {[]*v1.Pod{pod(place(web, "a"), func(p *v1.Pod) { p.Status.Phase = v1.PodFailed })}, before},
		"terminating":      {[]*v1.Pod{pod(place(web, "a"), func(p *v1.Pod) { p.DeletionTimestamp = &metav1.Time{} })}, before},
	} {
		if diff := cmp.Diff(tt.want, before.With(web, tt.pods)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
