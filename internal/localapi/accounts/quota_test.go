package accounts

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestQuotaLeavesRoomForExistingServices(t *testing.T) {
	service := func(namespace, name string, kind corev1.ServiceType, ports ...corev1.ServicePort) *corev1.Service {
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Spec: corev1.ServiceSpec{Type: kind, Ports: ports}}
	}
	published := corev1.ServicePort{NodePort: 30080}
	manager := New(fake.NewClientset(
		service("web", "site", corev1.ServiceTypeLoadBalancer, published, published),
		service("web", "admin", corev1.ServiceTypeNodePort, published),
		service("web", "db", corev1.ServiceTypeClusterIP, corev1.ServicePort{}),
		service("other", "site", corev1.ServiceTypeLoadBalancer, published),
	))

	got, err := manager.SuggestQuota(t.Context(), "web")
	if want := "services.loadbalancers: 1\n    services.nodeports: 3\n"; err != nil || !strings.Contains(got, want) {
		t.Errorf("got %q, %v; want it to contain %q", got, err, want)
	}
}
