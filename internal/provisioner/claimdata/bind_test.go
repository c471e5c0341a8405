package claimdata

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestClaimWithoutClassNeedsItsVolume(t *testing.T) {
	client := fake.NewClientset(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "edge"}})
	err := requestVolume(t.Context(), client, "edge", &corev1.PersistentVolumeClaim{})
	if err == nil || !strings.Contains(err.Error(), "create its PersistentVolume") {
		t.Errorf("got %v, want the remedy", err)
	}
}
