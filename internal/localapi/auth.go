package localapi

import (
	"context"
	"fmt"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	authunion "k8s.io/apiserver/pkg/authentication/request/union"
	"k8s.io/apiserver/pkg/authentication/request/websocket"
	"k8s.io/apiserver/pkg/authentication/request/x509"
	tokencache "k8s.io/apiserver/pkg/authentication/token/cache"
	tokenunion "k8s.io/apiserver/pkg/authentication/token/union"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	authzunion "k8s.io/apiserver/pkg/authorization/union"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	sacontroller "k8s.io/kubernetes/pkg/controller/serviceaccount"
	"k8s.io/kubernetes/pkg/routes"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/kubernetes/plugin/pkg/auth/authorizer/rbac"
)

const (
	// tokenIssuer is the issuer of service account tokens and their default
	// audience.
	tokenIssuer = "https://kubernetes.default.svc.cluster.local"
	// maxTokenLifetime is how far a pod's token may be extended, as upstream.
	maxTokenLifetime = 365 * 24 * time.Hour
	// tokenCacheTTL is how long a valid token is not verified again, as upstream.
	// The token of a deleted pod works that much longer.
	tokenCacheTTL = 10 * time.Second
)

// configureAuthentication accepts client certificates and service account
// tokens. There is no anonymous user.
func (s *Server) configureAuthentication(cfg *genericapiserver.Config, a *api) error {
	keys, err := s.tokenKeys()
	if err != nil {
		return err
	}
	getter := newTokenGetter(a.client, a.informers)
	// Validates the tokens in Secrets of type kubernetes.io/service-account-token.
	secretTokens, err := serviceaccount.NewLegacyValidator(true, getter, a.client.CoreV1())
	if err != nil {
		return fmt.Errorf("create the token validator: %w", err)
	}
	audiences := authenticator.Audiences{tokenIssuer}
	tokens := tokencache.New(tokenunion.New(
		serviceaccount.JWTTokenAuthenticator([]string{tokenIssuer}, keys, audiences, serviceaccount.NewValidator(getter)),
		serviceaccount.JWTTokenAuthenticator([]string{serviceaccount.LegacyIssuer}, keys, audiences, secretTokens),
	), false, tokenCacheTTL, 0)
	cfg.Authentication.APIAudiences = audiences
	cfg.Authentication.Authenticator = group.NewAuthenticatedGroupAdder(authunion.New(
		x509.NewDynamic(a.secure.ClientCA.VerifyOptions, x509.CommonNameUserConversion),
		bearertoken.New(tokens),
		websocket.NewProtocolAuthenticator(tokens),
	))
	return nil
}

func (s *Server) tokenKeys() (serviceaccount.PublicKeysGetter, error) {
	keys, err := serviceaccount.StaticPublicKeysGetter([]any{s.certs.tokenKey.Public()})
	if err != nil {
		return nil, fmt.Errorf("load the token key: %w", err)
	}
	return keys, nil
}

// installIssuerDiscovery serves the OpenID documents with which a pod verifies
// service account tokens by itself.
func (s *Server) installIssuerDiscovery(server *genericapiserver.GenericAPIServer) error {
	keys, err := s.tokenKeys()
	if err != nil {
		return err
	}
	provider, err := serviceaccount.NewOpenIDMetadataProvider(tokenIssuer, tokenIssuer+serviceaccount.JWKSPath, "", keys)
	if err != nil {
		return fmt.Errorf("create the OpenID documents: %w", err)
	}
	routes.NewOpenIDMetadataServer(provider).Install(server.Handler.GoRestfulContainer)
	return nil
}

// tokenGetter looks up the object that a token is bound to. Tokens are rarely
// bound to webhook configurations, so those are read without an informer.
type tokenGetter struct {
	serviceaccount.ServiceAccountTokenGetter

	client kubernetes.Interface
}

func newTokenGetter(client kubernetes.Interface, f informers.SharedInformerFactory) tokenGetter {
	core := f.Core().V1()
	return tokenGetter{sacontroller.NewGetterFromClient(client, core.Secrets().Lister(),
		core.ServiceAccounts().Lister(), core.Pods().Lister(), core.Nodes().Lister(), nil, nil), client}
}

func (g tokenGetter) GetValidatingWebhookConfiguration(ctx context.Context, name string) (*admissionregistrationv1.ValidatingWebhookConfiguration, error) {
	return g.client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Get(ctx, name, metav1.GetOptions{})
}

func (g tokenGetter) GetMutatingWebhookConfiguration(ctx context.Context, name string) (*admissionregistrationv1.MutatingWebhookConfiguration, error) {
	return g.client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(ctx, name, metav1.GetOptions{})
}

// configureAuthorization sets up RBAC. Group system:masters may do everything.
func configureAuthorization(cfg *genericapiserver.Config, f informers.SharedInformerFactory) error {
	roles := f.Rbac().V1()
	byRole := rbac.New(
		&rbac.RoleGetter{Lister: roles.Roles().Lister()},
		&rbac.RoleBindingLister{Lister: roles.RoleBindings().Lister()},
		&rbac.ClusterRoleGetter{Lister: roles.ClusterRoles().Lister()},
		&rbac.ClusterRoleBindingLister{Lister: roles.ClusterRoleBindings().Lister()},
	)
	authz, err := authzunion.New(
		authzunion.NamedAuthorizer{AuthorizerName: "masters", Authorizer: authorizerfactory.NewPrivilegedGroups(user.SystemPrivilegedGroup)},
		authzunion.NamedAuthorizer{AuthorizerName: "rbac", Authorizer: byRole},
	)
	if err != nil {
		return fmt.Errorf("create the authorizer: %w", err)
	}
	cfg.Authorization.Authorizer = authz
	cfg.RuleResolver = byRole
	return nil
}
