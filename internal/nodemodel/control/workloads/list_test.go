package workloads

import (
	"context"
	"slices"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"
)

func TestListRequestsOnlyWhatNoCacheHas(t *testing.T) {
	for _, tt := range []struct {
		cached map[string][]runtime.Object
		want   []string
	}{
		{map[string][]runtime.Object{"pods": {&v1.Pod{}}}, []string{"events"}},
		{map[string][]runtime.Object{"cronjobs": {&batchv1.CronJob{}}}, []string{"cronjobs", "events"}},
	} {
		client := fake.NewSimpleClientset()
		objects, err := List(t.Context(), client, func(_ context.Context, r schema.GroupVersionResource) ([]runtime.Object, bool) {
			return tt.cached[r.Resource], true
		})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, action := range client.Actions() {
			got = append(got, action.GetResource().Resource)
		}
		slices.Sort(got)
		if !slices.Equal(got, tt.want) || len(objects.Pods) != len(tt.cached["pods"]) {
			t.Errorf("got %d pods and requests for %v, want %v", len(objects.Pods), got, tt.want)
		}
	}
}
