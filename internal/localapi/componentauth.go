package localapi

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"strings"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// componentAuth authenticates the controllers of this process under the names and groups that they
// have in a cluster, by which admission policies, webhooks and audit rules recognize them.
//
// Their permissions do not come from RBAC: forty roles would slow every start, and isolate nothing
// within one process. The permissions come with the bearer token, SECRET:USERNAME, so a real service
// account of the same name does not get them.
type componentAuth struct {
	secret string // never leaves the process
}

// A componentUser is a user that componentAuth authenticated. No other code creates such a user.
type componentUser struct{ user.Info }

func newComponentAuth() componentAuth { return componentAuth{rand.Text()} }

// clientConfig returns the configuration with which a controller acts as username. The API derives
// its field manager from program.
func (c componentAuth) clientConfig(loopback *rest.Config, program, username string) *rest.Config {
	config := rest.CopyConfig(loopback)
	config.BearerToken = c.secret + ":" + username
	config.UserAgent = program + "/" + version.Version + " " + username
	return config
}

// AuthenticateRequest implements authenticator.Request.
func (c componentAuth) AuthenticateRequest(r *http.Request) (*authenticator.Response, bool, error) {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	secret, username, _ := strings.Cut(token, ":")
	if subtle.ConstantTimeCompare([]byte(secret), []byte(c.secret)) != 1 {
		return nil, false, nil
	}
	var groups []string
	if namespace, _, err := serviceaccount.SplitUsername(username); err == nil {
		groups = serviceaccount.MakeGroupNames(namespace)
	}
	audiences, _ := authenticator.AudiencesFrom(r.Context())
	info := &user.DefaultInfo{Name: username, Groups: append(groups, user.AllAuthenticated)}
	return &authenticator.Response{User: componentUser{info}, Audiences: audiences}, true, nil
}

// authorizeComponents allows everything to the users of a componentAuth.
func authorizeComponents(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	if _, ok := a.GetUser().(componentUser); ok {
		return authorizer.DecisionAllow, "", nil
	}
	return authorizer.DecisionNoOpinion, "", nil
}
