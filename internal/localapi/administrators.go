package localapi

import (
	"context"
	"errors"

	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	"k8s.io/apiserver/pkg/authorization/authorizer"
)

// administrators lets the admission plugin that embeds it tell administrators from limited users.
// An administrator is a user who may do everything, like the node's own controllers.
type administrators struct {
	authorizer authorizer.UnconditionalAuthorizer
}

var _ initializer.WantsUnconditionalAuthorizer = (*administrators)(nil)

func (p *administrators) SetUnconditionalAuthorizer(a authorizer.UnconditionalAuthorizer) {
	p.authorizer = a
}

func (p *administrators) ValidateInitialization() error {
	if p.authorizer == nil {
		return errors.New("missing authorizer")
	}
	return nil
}

func (p *administrators) isAdministrator(ctx context.Context, a admission.Attributes) bool {
	everything := authorizer.AttributesRecord{User: a.GetUserInfo(), Verb: "*", APIGroup: "*", Resource: "*", ResourceRequest: true}
	decision, _, _ := p.authorizer.Authorize(ctx, everything) // RBAC's errors are about missing roles, which allow nothing
	return decision == authorizer.DecisionAllow
}
