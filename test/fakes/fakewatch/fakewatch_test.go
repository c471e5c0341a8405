package fakewatch

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWatchBeginsWithTheChangesSinceItsList(t *testing.T) {
	pod := func(name string, uid types.UID) *v1.Pod {
		return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: uid}}
	}
	synctest.Test(t, func(t *testing.T) {
		pods := NewClientset(pod("a", "deleted"), pod("b", "replaced"), pod("c", "unchanged")).CoreV1().Pods("default")
		list, err := pods.List(t.Context(), metav1.ListOptions{})
		testkit.Must(t, err)
		testkit.Must(t, pods.Delete(t.Context(), "a", metav1.DeleteOptions{}))
		testkit.Must(t, pods.Delete(t.Context(), "b", metav1.DeleteOptions{}))
		_, err = pods.Create(t.Context(), pod("b", "new"), metav1.CreateOptions{})
		testkit.Must(t, err)

		w, err := pods.Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion, TimeoutSeconds: new(int64(1))})
		testkit.Must(t, err)
		var got []string
		for event := range w.ResultChan() {
			got = append(got, fmt.Sprint(event.Type, " ", event.Object.(*v1.Pod).UID))
		}

		slices.Sort(got[:min(2, len(got))]) // The fake lists its objects in any order.
		if want := []string{"DELETED deleted", "DELETED replaced", "ADDED new"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
