package localapi

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/apis/apps"
	core "k8s.io/kubernetes/pkg/apis/core"
	psapi "k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
)

// limitedUsersPlugin is the admission plugin that gives limited users no more of the host than the owner has chosen.
// Pod Security covers their pods. This plugin covers its version (podbaseline.go), the ports of Services (hostports.go),
// the owner's Services and claims (ownerservices.go, ownerclaims.go), and the settings of the namespace on which all of
// that depends.
type limitedUsersPlugin struct {
	administrators

	client            kubernetes.Interface
	kubelet           string             // user name
	defaultLevel      string             // of Pod Security, or ""
	hostBalances      bool               // whether the host is the load balancer of Services without a class
	definesClaim      ClaimDefinitions   // may be nil
	serviceDefinition ServiceDefinitions // may be nil
}

var (
	_ admission.MutationInterface   = (*limitedUsersPlugin)(nil)
	_ admission.ValidationInterface = (*limitedUsersPlugin)(nil)
)

func (*limitedUsersPlugin) Handles(op admission.Operation) bool { return op != admission.Connect }

// Admit handles Services. In the next phase, the API has already allocated their node ports.
func (p *limitedUsersPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	service, ok := a.GetObject().(*core.Service)
	if !ok {
		return nil
	}
	old, ok := a.GetOldObject().(*core.Service)
	if !ok {
		old = &core.Service{}
	}
	if a.GetSubresource() != "" {
		return p.admitStatus(ctx, a, service, old)
	}

	if p.hostBalances {
		if a.GetOperation() == admission.Create {
			if err := checkNodePortQuota(ctx, p.client, a.GetNamespace(), service); err != nil {
				return forbid(a, err)
			}
		}
		omitSpareNodePorts(ctx, service, old)
	}
	keepNodePorts(service, old)
	if p.isAdministrator(ctx, a) {
		return p.recordOwnersWrite(ctx, a, service, old)
	}

	namespace, err := p.limitedNamespace(ctx, a)
	if err != nil {
		return err
	}
	isLimited := namespace != nil
	if isLimited {
		if err := limitPorts(ctx, service, old, namespace); err != nil {
			if p.definitionOf(service).Exists {
				err = errOwnersService // Listing the port would not help.
			}
			return forbid(a, err)
		}
	}
	recordChoices(service, old, authorship{record: old.Annotations[portlist.ChoicesAnnotation], isForeign: func(core.ServicePort) bool { return isLimited }})
	return nil
}

// admitStatus handles a write of a Service's status, which can change its annotations too.
func (p *limitedUsersPlugin) admitStatus(ctx context.Context, a admission.Attributes, service, old *core.Service) error {
	delete(service.Annotations, portlist.ChoicesAnnotation)
	if record, ok := old.Annotations[portlist.ChoicesAnnotation]; ok {
		metav1.SetMetaDataAnnotation(&service.ObjectMeta, portlist.ChoicesAnnotation, record)
	}

	if namespace, err := p.limitedNamespace(ctx, a); namespace == nil {
		return err
	}
	changesAddresses := !equality.Semantic.DeepEqual(service.Status.LoadBalancer, old.Status.LoadBalancer) || requestedAddresses(service) != requestedAddresses(old)
	if changesAddresses && !p.mayEverywhere(ctx, a) {
		// The node routes the addresses of another controller's load balancer like external IPs.
		return forbid(a, errors.New("only the controller of a load balancer may set its addresses"))
	}
	return nil
}

// Validate checks the final object. Only this phase sees a deleted object, also for each item of a collection.
func (p *limitedUsersPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	obj := a.GetObject()
	if a.GetOperation() == admission.Delete {
		obj = a.GetOldObject()
	}
	switch obj := obj.(type) {
	case *core.Namespace:
		return p.validateNamespace(ctx, a, obj)
	case *core.Pod:
		return p.validatePod(ctx, a, obj)
	case *core.Service:
		return p.validateService(ctx, a, obj)
	case *core.PersistentVolumeClaim:
		return p.validateClaim(ctx, a, obj)
	case *apps.StatefulSet:
		return p.validateStatefulSet(ctx, a, obj)
	}
	return nil
}

// validateNamespace rejects an invalid list of ports. It also keeps a role that is bound in a namespace from deleting
// that namespace or lifting its limits, which RBAC would allow.
func (p *limitedUsersPlugin) validateNamespace(ctx context.Context, a admission.Attributes, namespace *core.Namespace) error {
	old, ok := a.GetOldObject().(*core.Namespace)
	if !ok {
		old = &core.Namespace{}
	}
	changes := func(after, before map[string]string, key string) bool { return after[key] != before[key] }
	changesPorts := changes(namespace.Annotations, old.Annotations, portlist.Annotation)
	if _, err := portlist.Parse(namespace.Annotations[portlist.Annotation]); err != nil && changesPorts {
		return forbid(a, fmt.Errorf("annotation %s: %w", portlist.Annotation, err))
	}

	changesLevel := changes(namespace.Labels, old.Labels, psapi.EnforceLevelLabel) || changes(namespace.Labels, old.Labels, psapi.EnforceVersionLabel)
	needsOwner := changesPorts || changesLevel || a.GetOperation() == admission.Delete
	if a.GetOperation() == admission.Create || !needsOwner || p.mayEverywhere(ctx, a) {
		return nil
	}
	if limited, err := p.limitedNamespace(ctx, a); limited == nil {
		return err
	}
	return forbid(a, errors.New("only the node's owner may delete this namespace, or change its Pod Security level or its ports"))
}

// limitedNamespace returns the namespace of a request if the requester is a limited user there, and otherwise nil.
//
// In a namespace for limited users, everyone but an administrator is one, because a user can act through any pod or
// operator. Where only the node's default level is enforced, the service accounts are the owner's own programs.
func (p *limitedUsersPlugin) limitedNamespace(ctx context.Context, a admission.Attributes) (*corev1.Namespace, error) {
	if p.isAdministrator(ctx, a) {
		return nil, nil
	}
	namespace, err := p.namespaceOf(ctx, a)
	if err != nil {
		return nil, err
	}

	_, hasLabel := namespace.Labels[psapi.EnforceLevelLabel]
	enforcesDefault := !hasLabel && p.defaultLevel != "" && p.defaultLevel != string(psapi.LevelPrivileged)
	_, _, errAccount := serviceaccount.SplitUsername(a.GetUserInfo().GetName())
	if isPerson := errAccount != nil; podsecurity.IsLimited(namespace) || enforcesDefault && isPerson {
		return namespace, nil
	}
	return nil, nil
}

// namespaceOf reads the namespace from the store, because a cache may not have a port that the owner has just listed.
func (p *limitedUsersPlugin) namespaceOf(ctx context.Context, a admission.Attributes) (*corev1.Namespace, error) {
	return p.client.CoreV1().Namespaces().Get(ctx, a.GetNamespace(), metav1.GetOptions{})
}

// mayEverywhere reports whether the requester may send the same kind of update or deletion in all namespaces.
func (p *limitedUsersPlugin) mayEverywhere(ctx context.Context, a admission.Attributes) bool {
	verbs := []string{"update", "patch"}
	if a.GetOperation() == admission.Delete {
		verbs = []string{"delete"}
	}
	return slices.ContainsFunc(verbs, func(verb string) bool {
		decision, _, _ := p.authorizer.Authorize(ctx, authorizer.AttributesRecord{
			User: a.GetUserInfo(), Verb: verb, Name: a.GetName(), ResourceRequest: true,
			APIGroup: a.GetResource().Group, Resource: a.GetResource().Resource, Subresource: a.GetSubresource(),
		})
		return decision == authorizer.DecisionAllow
	})
}

// forbid returns the rejection of a request, or nil if there is no cause.
func forbid(a admission.Attributes, cause error) error {
	if cause == nil {
		return nil
	}
	return admission.NewForbidden(a, cause)
}
