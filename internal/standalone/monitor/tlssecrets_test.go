package monitor

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestReadTLSSecrets(t *testing.T) {
	ingress := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "team"}}
	ingress.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "present"}, {SecretName: "missing"}, {SecretName: "present"}, {}}
	stored := func(name string) *v1.Secret {
		return &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: name}, Data: map[string][]byte{v1.TLSCertKey: []byte("chain")}}
	}
	client := fake.NewClientset(stored("present"), stored("unnamed"))

	got, err := ReadTLSSecrets(t.Context(), client.CoreV1(), []*networkingv1.Ingress{ingress})
	if err != nil {
		t.Fatal(err)
	}
	present := got[health.Object{Kind: "Secret", Namespace: "team", Name: "present"}]
	missing := got[health.Object{Kind: "Secret", Namespace: "team", Name: "missing"}]
	if len(got) != 2 || string(present.Chain) != "chain" || present.Missing || !missing.Missing {
		t.Errorf("got %+v, want a Secret with a chain and a missing one", got)
	}
	if requests := len(client.Actions()); requests != 2 {
		t.Errorf("sent %d requests, want one for each name", requests)
	}
}
