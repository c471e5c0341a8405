package localapi

import (
	"context"
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/apis/networking"
)

// warnings is an admission plugin that warns of objects that are stored but have
// no effect on this node. It rejects nothing, so that charts install unchanged.
type warnings struct {
	*admission.Handler

	client kubernetes.Interface
}

func newWarnings(client kubernetes.Interface) warnings {
	return warnings{admission.NewHandler(admission.Create, admission.Update), client}
}

func (w warnings) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if a.GetSubresource() != "" {
		return nil
	}
	switch obj := a.GetObject().(type) {
	case *networking.NetworkPolicy:
		warning.AddWarning(ctx, "", fmt.Sprintf("NetworkPolicy %q is not enforced: Holdfast allows all traffic between pods", obj.Name))
	case *networking.Ingress:
		// Failing to look up a warning is no reason to reject the write.
		if classes, err := w.client.NetworkingV1().IngressClasses().List(ctx, metav1.ListOptions{}); err == nil {
			if message := ingressWarning(obj, classes.Items); message != "" {
				warning.AddWarning(ctx, "", message)
			}
		}
	}
	return nil
}

// ingressWarning returns why no controller serves the Ingress, or "". A controller
// is known by its IngressClass, and may also serve an Ingress that names none.
func ingressWarning(ingress *networking.Ingress, classes []networkingv1.IngressClass) string {
	if len(classes) == 0 {
		return fmt.Sprintf("Ingress %q has no controller: no IngressClass exists; install an ingress controller such as Traefik", ingress.Name)
	}
	name := ingress.Spec.IngressClassName
	if name != nil && !slices.ContainsFunc(classes, func(c networkingv1.IngressClass) bool { return c.Name == *name }) {
		return fmt.Sprintf("Ingress %q has no controller: IngressClass %q does not exist; set spec.ingressClassName to an installed class, such as %q",
			ingress.Name, *name, classes[0].Name)
	}
	return ""
}
