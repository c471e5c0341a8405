package localapi

import (
	"crypto/x509"
	"fmt"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	authunion "k8s.io/apiserver/pkg/authentication/request/union"
	"k8s.io/apiserver/pkg/authentication/request/websocket"
	x509request "k8s.io/apiserver/pkg/authentication/request/x509"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	authzunion "k8s.io/apiserver/pkg/authorization/union"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/kubernetes/plugin/pkg/auth/authorizer/rbac"
)

// configureAuthentication accepts the controllers of this process, client certificates and service
// account tokens. There is no anonymous user.
func (s *Server) configureAuthentication(cfg *genericapiserver.Config, a *api) error {
	tokens, err := s.tokens.authenticator(a)
	if err != nil {
		return err
	}
	cfg.Authentication.APIAudiences = s.tokens.audiences()
	clients := authunion.New(
		x509request.NewDynamic(a.secure.ClientCA.VerifyOptions, x509request.UserConversionFunc(s.certificateUser)),
		bearertoken.New(tokens),
		websocket.NewProtocolAuthenticator(tokens),
	)
	cfg.Authentication.Authenticator = authunion.New(s.components, group.NewAuthenticatedGroupAdder(clients))
	return nil
}

// certificateUser returns the user of a verified chain, unless its certificate was revoked.
func (s *Server) certificateUser(chain []*x509.Certificate) (*authenticator.Response, bool, error) {
	if err := s.VerifyClient(chain[0]); err != nil {
		return nil, false, err
	}
	return x509request.CommonNameUserConversion(chain)
}

// configureAuthorization sets up RBAC. Group system:masters and the controllers of this process may do
// everything.
func (s *Server) configureAuthorization(cfg *genericapiserver.Config, f informers.SharedInformerFactory) error {
	roles := f.Rbac().V1()
	byRole := rbac.New(
		&rbac.RoleGetter{Lister: roles.Roles().Lister()},
		&rbac.RoleBindingLister{Lister: roles.RoleBindings().Lister()},
		&rbac.ClusterRoleGetter{Lister: roles.ClusterRoles().Lister()},
		&rbac.ClusterRoleBindingLister{Lister: roles.ClusterRoleBindings().Lister()},
	)
	inNamespaces := namespacePaths{paths: s.paths, rbac: byRole, bindings: roles.RoleBindings().Lister()}
	authz, err := authzunion.New(
		authzunion.NamedAuthorizer{AuthorizerName: "masters", Authorizer: authorizerfactory.NewPrivilegedGroups(user.SystemPrivilegedGroup)},
		authzunion.NamedAuthorizer{AuthorizerName: "components", Authorizer: authorizer.AuthorizerFunc(authorizeComponents)},
		authzunion.NamedAuthorizer{AuthorizerName: "rbac", Authorizer: byRole},
		authzunion.NamedAuthorizer{AuthorizerName: "namespace-paths", Authorizer: authorizer.AuthorizerFunc(inNamespaces.authorize)},
	)
	if err != nil {
		return fmt.Errorf("create the authorizer: %w", err)
	}

	cfg.Authorization.Authorizer = authz
	cfg.RuleResolver = byRole
	return nil
}
