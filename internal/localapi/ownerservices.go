package localapi

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
)

// This file has the rule that a limited user cannot change the spec of a Service that the owner's files or charts
// define. The node applies those with a merge, so a user's change would outlast the owner's next edit.

// A ServiceDefinition is what the owner's files and charts say about a Service.
type ServiceDefinition struct {
	// Known is false until the files have been read.
	Known bool
	// Exists is whether they define the Service.
	Exists bool
	// Document is the definition. It is nil for a chart's Service whose release has not been read yet.
	Document *corev1.Service
}

// ServiceDefinitions looks up the definition of a Service.
type ServiceDefinitions func(service metav1.Object) ServiceDefinition

// ConnectServices tells the API which Services are the owner's. It must be called before Run.
func (s *Server) ConnectServices(lookup ServiceDefinitions) { s.serviceDefinition = lookup }

func (p *limitedUsersPlugin) definitionOf(service *core.Service) ServiceDefinition {
	if p.serviceDefinition == nil {
		return ServiceDefinition{Known: true}
	}
	return p.serviceDefinition(service)
}

var errOwnersService = errors.New("the files or charts of the node's owner define this Service, so only the owner may create it or change its spec; use a Service with another name")

// validateService rejects a limited user's change of the owner's Service. It runs after the API has filled in the
// addresses and ports that an update may omit.
func (p *limitedUsersPlugin) validateService(ctx context.Context, a admission.Attributes, service *core.Service) error {
	old, isUpdate := a.GetOldObject().(*core.Service)
	if a.GetOperation() == admission.Delete || isUpdate && hasSameSpec(service, old) {
		return nil
	}
	if namespace, err := p.limitedNamespace(ctx, a); namespace == nil {
		return err
	}

	if isUpdate {
		service = old // The request may remove the annotations that name the Service's release.
	}
	switch definition := p.definitionOf(service); {
	case definition.Exists:
		return forbid(a, errOwnersService)
	case !definition.Known && isUpdate:
		return apierrors.NewTooManyRequests("the node has not yet read which Services belong to its owner", 1)
	}
	return nil
}

// hasSameSpec compares the specs of two Services, and the annotations and labels that act like fields of the spec.
func hasSameSpec(a, b *core.Service) bool {
	const sourceRanges = corev1.AnnotationLoadBalancerSourceRangesKey
	return equality.Semantic.DeepEqual(a.Spec, b.Spec) &&
		metav1.HasLabel(a.ObjectMeta, loadbalancer.ProxyNameLabel) == metav1.HasLabel(b.ObjectMeta, loadbalancer.ProxyNameLabel) &&
		requestedAddresses(a) == requestedAddresses(b) &&
		a.Annotations[sourceRanges] == b.Annotations[sourceRanges]
}

// recordOwnersWrite updates the record of choices in an administrator's write.
//
// A user may have created the Service before the owner's files defined it. The merge then keeps the user's ports, so
// an old port that the definition does not have is not the owner's choice.
func (p *limitedUsersPlugin) recordOwnersWrite(ctx context.Context, a admission.Attributes, service, old *core.Service) error {
	definition := p.definitionOf(service)
	if !definition.Exists {
		// The administrator has written this Service by hand, and may also edit the record.
		recordChoices(service, old, authorship{record: service.Annotations[portlist.ChoicesAnnotation], isForeign: func(core.ServicePort) bool { return false }})
		return nil
	}

	var err error
	isLeftOver := func(port core.ServicePort) bool {
		if !hasPort(old, port) || err != nil {
			return false
		}
		var namespace *corev1.Namespace
		namespace, err = p.namespaceOf(ctx, a)
		return err == nil && portlist.AppliesTo(namespace)
	}
	recordChoices(service, old, authorship{record: old.Annotations[portlist.ChoicesAnnotation], isForeign: isLeftOver, definition: definition.Document})
	return err
}
