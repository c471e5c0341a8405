package localapi

import (
	"context"
	"net/http"
	"path"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	rbaclisters "k8s.io/client-go/listers/rbac/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// namespacePaths authorizes PATH/NAMESPACE for each path of [Server.Handle]. A RoleBinding cannot grant a non-resource
// URL, so the permission follows from those that the user has. Nothing is stored for it, and every account has it.
//
// It is granted to the namespace's own accounts, whatever their role, to users who may list the namespace's pods, and
// to users who may get PATH.
type namespacePaths struct {
	paths    map[string]http.Handler
	rbac     authorizer.UnconditionalAuthorizer
	bindings rbaclisters.RoleBindingLister
}

func (n namespacePaths) authorize(ctx context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	dir, namespace := path.Split(a.GetPath())
	whole := strings.TrimSuffix(dir, "/")
	if a.IsResourceRequest() || a.GetVerb() != "get" || n.paths[whole] == nil || len(validation.IsDNS1123Label(namespace)) > 0 {
		return authorizer.DecisionNoOpinion, "", nil
	}

	may := func(request authorizer.AttributesRecord) bool {
		request.User = a.GetUser()
		decision, _, _ := n.rbac.Authorize(ctx, request) // RBAC's errors are about missing roles, which allow nothing.
		return decision == authorizer.DecisionAllow
	}
	pods := authorizer.AttributesRecord{Verb: "list", Namespace: namespace, Resource: "pods", ResourceRequest: true}
	if n.isAccountOf(a.GetUser().GetName(), namespace) || may(pods) || may(authorizer.AttributesRecord{Verb: "get", Path: whole}) {
		return authorizer.DecisionAllow, "", nil
	}
	return authorizer.DecisionNoOpinion, "", nil
}

// isAccountOf reports whether a user is an account of "holdfast kubeconfig" whose role is bound in a namespace.
func (n namespacePaths) isAccountOf(user, namespace string) bool {
	home, name, err := serviceaccount.SplitUsername(user)
	if err != nil || home != wellknown.AccountsNamespace {
		return false
	}
	_, err = n.bindings.RoleBindings(namespace).Get(wellknown.AccountBindingPrefix + name)
	return err == nil
}
