package monitor

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// ReadTLSSecrets reads the certificates of Ingresses. It omits a Secret that cannot be read, as without the
// encryption key, so that the other rules are still evaluated.
func ReadTLSSecrets(ctx context.Context, client corev1.SecretsGetter, ingresses []*networkingv1.Ingress) (map[health.Object]rules.TLSSecret, error) {
	secrets := map[health.Object]rules.TLSSecret{}
	for _, ingress := range ingresses {
		for _, tls := range ingress.Spec.TLS {
			name := health.Object{Kind: "Secret", Namespace: ingress.Namespace, Name: tls.SecretName}
			if _, known := secrets[name]; known || name.Name == "" {
				continue
			}
			switch secret, err := client.Secrets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{}); {
			case err == nil:
				secrets[name] = rules.TLSSecret{Chain: secret.Data[v1.TLSCertKey]}
			case apierrors.IsNotFound(err):
				secrets[name] = rules.TLSSecret{Missing: true}
			case ctx.Err() != nil:
				return nil, fmt.Errorf("read %s: %w", name, err)
			}
		}
	}
	return secrets, nil
}
