package localapi

import (
	"fmt"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCached(t *testing.T) {
	s := start(t, nil)
	templates := clientFor(t, s.AdminConfig()).CoreV1().PodTemplates(metav1.NamespaceDefault)
	resource := corev1.SchemeGroupVersion.WithResource("podtemplates")
	// The cache may be unusable for a moment, but is never outdated.
	want := func(count int) {
		t.Helper()
		testkit.Until(t, fmt.Sprint(count, " objects"), func() bool {
			objects, ok := s.Cached(t.Context(), resource)
			if ok && len(objects) != count {
				t.Errorf("got %d objects, want %d", len(objects), count)
			}
			return ok
		})
	}

	want(0)
	for range 5 {
		template := &corev1.PodTemplate{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Template: corev1.PodTemplateSpec{Spec: testPod("", "", nil).Spec}}
		_, err := templates.Create(t.Context(), template, metav1.CreateOptions{})
		testkit.Must(t, err)
		want(1)
		testkit.Must(t, templates.Delete(t.Context(), "a", metav1.DeleteOptions{}))
		want(0)
	}
	for _, name := range []string{"events", "services"} {
		if objects, ok := s.Cached(t.Context(), corev1.SchemeGroupVersion.WithResource(name)); ok {
			t.Errorf("got %d %s, which have no cache", len(objects), name)
		}
	}
}

func TestAwaitWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := cache.NewStore(cache.MetaNamespaceKeyFunc)
		store.Bookmark("7")
		for state, want := range map[writeState]bool{
			{}: true, {revision: 7}: true, {revision: 8}: false, {revision: 7, running: 1}: false, {revision: 7, uncertain: true}: false,
		} {
			if got := awaitWrites(t.Context(), store, func() writeState { return state }); got != want {
				t.Errorf("%+v: got %t, want %t", state, got, want)
			}
		}
	})
}
