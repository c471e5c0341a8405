package localapi

import (
	"cmp"
	"context"
	"crypto"
	"fmt"
	"slices"
	"strings"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	tokencache "k8s.io/apiserver/pkg/authentication/token/cache"
	tokenunion "k8s.io/apiserver/pkg/authentication/token/union"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	sacontroller "k8s.io/kubernetes/pkg/controller/serviceaccount"
	"k8s.io/kubernetes/pkg/routes"
	"k8s.io/kubernetes/pkg/serviceaccount"
)

const (
	// defaultIssuer is the default issuer of service account tokens. It is always among their default
	// audiences, so that tokens outlive a change of the issuer.
	defaultIssuer = "https://kubernetes.default.svc.cluster.local"
	// maxTokenLifetime is how far a pod's token may be extended, as upstream.
	maxTokenLifetime = 365 * 24 * time.Hour
	// tokenCacheTTL is how long a valid token is not verified again, as upstream.
	// The token of a deleted pod works that much longer.
	tokenCacheTTL = 10 * time.Second
)

// tokens contains the issuers and keys with which service account tokens are signed and verified.
type tokens struct {
	// issuer and key are used for new tokens.
	issuer string
	key    crypto.Signer

	// issuers and publicKeys verify tokens. They include the previous issuers and keys.
	issuers    []string
	publicKeys serviceaccount.PublicKeysGetter
}

func (s *Server) prepareTokens() error {
	issuers, err := s.pki.TokenIssuers(s.cfg.TokenIssuer)
	if err != nil { // a full disk must not prevent the start
		s.log.Warn("cannot store the token issuer; will retry at the next start", "err", err)
	}

	keys, err := s.pki.TokenKeys()
	if err != nil {
		return err
	}

	var public []any
	for _, key := range keys {
		public = append(public, key.Public())
	}

	s.tokens = tokens{issuer: cmp.Or(s.cfg.TokenIssuer, defaultIssuer), key: keys[0], issuers: append(issuers, defaultIssuer)}
	s.tokens.publicKeys, err = serviceaccount.StaticPublicKeysGetter(public)
	if err != nil {
		return fmt.Errorf("load the token keys: %w", err)
	}
	return nil
}

// audiences returns the audiences that the API accepts, and that a token has by default.
func (t tokens) audiences() authenticator.Audiences {
	return slices.Compact([]string{t.issuer, defaultIssuer})
}

func (t tokens) authenticator(a *api) (authenticator.Token, error) {
	getter := newTokenGetter(a.client, a.informers)
	// Validates the tokens in Secrets of type kubernetes.io/service-account-token.
	secretTokens, err := serviceaccount.NewLegacyValidator(true, getter, a.client.CoreV1())
	if err != nil {
		return nil, fmt.Errorf("create the token validator: %w", err)
	}
	return tokencache.New(tokenunion.New(
		serviceaccount.JWTTokenAuthenticator(t.issuers, t.publicKeys, t.audiences(), serviceaccount.NewValidator(getter)),
		serviceaccount.JWTTokenAuthenticator([]string{serviceaccount.LegacyIssuer}, t.publicKeys, t.audiences(), secretTokens),
	), false, tokenCacheTTL, 0), nil
}

// installDiscovery serves the OpenID documents with which others verify the tokens.
func (t tokens) installDiscovery(server *genericapiserver.GenericAPIServer) error {
	keysURL := strings.TrimSuffix(t.issuer, "/") + serviceaccount.JWKSPath
	provider, err := serviceaccount.NewOpenIDMetadataProvider(t.issuer, keysURL, "", t.publicKeys)
	if err != nil {
		return fmt.Errorf("create the OpenID documents: %w", err)
	}
	routes.NewOpenIDMetadataServer(provider).Install(server.Handler.GoRestfulContainer)
	return nil
}

// tokenGetter looks up the object that a token is bound to. Tokens are rarely bound to Secrets and
// webhook configurations, so those are read without an informer. An informer for Secrets would also
// prevent the server from becoming ready while their encryption key is missing.
type tokenGetter struct {
	serviceaccount.ServiceAccountTokenGetter

	client kubernetes.Interface
}

func newTokenGetter(client kubernetes.Interface, f informers.SharedInformerFactory) tokenGetter {
	core := f.Core().V1()
	cached := sacontroller.NewGetterFromClient(client, nil, core.ServiceAccounts().Lister(), core.Pods().Lister(), core.Nodes().Lister(), nil, nil)
	return tokenGetter{cached, client}
}

func (g tokenGetter) GetSecret(ctx context.Context, namespace, name string) (*corev1.Secret, error) {
	return g.client.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
}

func (g tokenGetter) GetValidatingWebhookConfiguration(ctx context.Context, name string) (*admissionregistrationv1.ValidatingWebhookConfiguration, error) {
	return g.client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Get(ctx, name, metav1.GetOptions{})
}

func (g tokenGetter) GetMutatingWebhookConfiguration(ctx context.Context, name string) (*admissionregistrationv1.MutatingWebhookConfiguration, error) {
	return g.client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(ctx, name, metav1.GetOptions{})
}
