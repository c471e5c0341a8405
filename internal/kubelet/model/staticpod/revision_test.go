package staticpod

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestMirrorOfAWrittenUID(t *testing.T) {
	version := func(written string) *corev1.Pod {
		pod, err := New(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", UID: "fixed"}}, []byte(written), "n", SourceFile)
		if err != nil {
			t.Fatal(err)
		}
		return pod
	}
	mirror := MirrorOf(version(`{"a": 1}`), "n", "node")
	if !Mirrors(mirror, version(`{"a":1}`)) {
		t.Error("reformatting outdates the mirror pod")
	}
	edited := version(`{"a": 2}`)
	if Mirrors(mirror, edited) {
		t.Error("an edit does not outdate the mirror pod")
	}
	if edited.UID != "fixed" || edited.Annotations[HashAnnotation] != "fixed" {
		t.Errorf("UID %q, hash %q; want the written UID", edited.UID, edited.Annotations[HashAnnotation])
	}
}
