package monitor

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// maxSecretGets is the number of a namespace's TLS Secrets above which one list replaces a request for each. One
// Ingress can name thousands, and their requests would use up the time of the whole evaluation.
const maxSecretGets = 20

// ReadTLSSecrets reads the certificates of Ingresses. It omits a Secret that cannot be read, as without the
// encryption key, so that the other rules are still evaluated.
func ReadTLSSecrets(ctx context.Context, client corev1.SecretsGetter, ingresses []*networkingv1.Ingress) (map[health.Object]rules.TLSSecret, error) {
	secrets := map[health.Object]rules.TLSSecret{}
	for namespace, names := range tlsSecretNames(ingresses) {
		read := getSecrets
		if names.Len() > maxSecretGets {
			read = listSecrets
		}
		for name, secret := range read(ctx, client.Secrets(namespace), names) {
			secrets[health.Object{Kind: "Secret", Namespace: namespace, Name: name}] = secret
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("read the TLS Secrets of namespace %s: %w", namespace, err)
		}
	}
	return secrets, nil
}

// tlsSecretNames returns the names of the Secrets that Ingresses refer to, by namespace.
func tlsSecretNames(ingresses []*networkingv1.Ingress) map[string]sets.Set[string] {
	names := map[string]sets.Set[string]{}
	for _, ingress := range ingresses {
		for _, tls := range ingress.Spec.TLS {
			if tls.SecretName == "" {
				continue
			}
			if names[ingress.Namespace] == nil {
				names[ingress.Namespace] = sets.New[string]()
			}
			names[ingress.Namespace].Insert(tls.SecretName)
		}
	}
	return names
}

func getSecrets(ctx context.Context, client corev1.SecretInterface, names sets.Set[string]) map[string]rules.TLSSecret {
	secrets := map[string]rules.TLSSecret{}
	for name := range names {
		switch secret, err := client.Get(ctx, name, metav1.GetOptions{}); {
		case err == nil:
			secrets[name] = rules.TLSSecret{Chain: secret.Data[v1.TLSCertKey]}
		case apierrors.IsNotFound(err):
			secrets[name] = rules.TLSSecret{Missing: true}
		}
	}
	return secrets
}

func listSecrets(ctx context.Context, client corev1.SecretInterface, names sets.Set[string]) map[string]rules.TLSSecret {
	list, err := client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}

	secrets := map[string]rules.TLSSecret{}
	for name := range names {
		secrets[name] = rules.TLSSecret{Missing: true}
	}
	for _, secret := range list.Items {
		if names.Has(secret.Name) {
			secrets[secret.Name] = rules.TLSSecret{Chain: secret.Data[v1.TLSCertKey]}
		}
	}
	return secrets
}
