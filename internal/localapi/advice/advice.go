// Package advice words the warnings about objects that the embedded API stores but that have no
// effect on a standalone node. They are shown at apply and in "holdfast status".
package advice

import (
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// NetworkPolicy returns the warning for a NetworkPolicy.
func NetworkPolicy(name string) string {
	return fmt.Sprintf("NetworkPolicy %q is not enforced: Holdfast allows all traffic between pods", name)
}

// Ingress returns why no controller serves an Ingress and the remedy, or "". A controller is known by its
// IngressClass, and may also serve an Ingress whose class is nil.
func Ingress(name string, class *string, classes []networkingv1.IngressClass) (cause string, remedy shellword.Remedy) {
	if len(classes) == 0 {
		return fmt.Sprintf("Ingress %q has no controller: no IngressClass exists", name),
			shellword.Remedyf("to install Traefik, copy %s into the manifest directory", traefikExample())
	}
	if class != nil && !slices.ContainsFunc(classes, func(c networkingv1.IngressClass) bool { return c.Name == *class }) {
		return fmt.Sprintf("Ingress %q has no controller: IngressClass %q does not exist", name, *class),
			shellword.Remedyf("set spec.ingressClassName to an installed class, such as %q", classes[0].Name)
	}
	return "", ""
}
