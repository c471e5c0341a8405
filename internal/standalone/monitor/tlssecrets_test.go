package monitor

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestReadTLSSecrets(t *testing.T) {
	for _, count := range []int{2, 5000} {
		t.Run(fmt.Sprint(count, " names"), func(t *testing.T) {
			ingress := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "team"}}
			for i := range count {
				ingress.Spec.TLS = append(ingress.Spec.TLS, networkingv1.IngressTLS{SecretName: fmt.Sprint("tls-", i)})
			}
			stored := func(name string) *v1.Secret {
				return &v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: name}, Data: map[string][]byte{v1.TLSCertKey: []byte("chain")}}
			}
			client := fake.NewClientset(stored("tls-0"), stored("unnamed"))

			got, err := ReadTLSSecrets(t.Context(), client.CoreV1(), []*networkingv1.Ingress{ingress})
			if err != nil {
				t.Fatal(err)
			}
			present := got[health.Object{Kind: "Secret", Namespace: "team", Name: "tls-0"}]
			missing := got[health.Object{Kind: "Secret", Namespace: "team", Name: "tls-1"}]
			if len(got) != count || string(present.Chain) != "chain" || present.Missing || !missing.Missing {
				t.Errorf("got %d Secrets, with %+v and %+v; want %d, with a chain and a missing one", len(got), present, missing, count)
			}
			if requests := len(client.Actions()); requests > 20 {
				t.Errorf("sent %d requests for one namespace", requests)
			}
		})
	}
}
