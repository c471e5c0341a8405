package grouping

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestSelectorIsTriedOnFewPods(t *testing.T) {
	index := podIndex{}
	for i := range 200 {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": fmt.Sprint(i), "all": "yes"}}}
		index.add(&member{Document: manifest.Document{Key: manifest.Key{Kind: "Pod", Namespace: "ns"}, Object: pod}})
	}
	for text, want := range map[string]int{"all=yes,app=7": 1, "app=other": 0, "app!=7": 200, "app in (1,2)": 200} {
		selector, err := labels.Parse(text)
		if got := len(index.candidates("ns", selector)); err != nil || got != want {
			t.Errorf("%s: got %d pods and %v, want %d", text, got, err, want)
		}
	}
}
