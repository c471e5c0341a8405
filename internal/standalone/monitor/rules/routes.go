package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/route"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// ingressProblems reports the problems of Ingresses, and of the routes that do the same work.
func (e *evaluation) ingressProblems() []health.Problem {
	var classes []networkingv1.IngressClass
	for _, class := range e.IngressClasses {
		classes = append(classes, *class)
	}
	var problems []health.Problem
	for _, i := range e.Ingresses {
		object := workloads.Ref("Ingress", i)
		if cause, hint := advice.Ingress(i.Name, i.Spec.IngressClassName, classes); cause != "" {
			problems = append(problems, health.Problem{
				Code: health.IngressWithoutController, Severity: health.Warning, Object: object,
				Message: cause, Hint: hint,
			})
		}
		provider := "kubernetesIngress"
		for _, class := range classes {
			if class.Name == ptr.Deref(i.Spec.IngressClassName, "") && !strings.HasPrefix(class.Spec.Controller, "traefik.io/") {
				provider = ""
			}
		}
		problems = append(problems, e.backendProblems(object, i.CreationTimestamp.Time, backendsOf(i), provider)...)
	}

	for _, r := range e.Resources {
		provider := ""
		if r.Object.Kind == "IngressRoute" {
			provider = "kubernetesCRD"
		}
		if r.Route != nil {
			problems = append(problems, e.backendProblems(r.Object, r.Since, r.Route.Backends, provider)...)
		}
	}
	return problems
}

// backendProblems reports the backends of an Ingress or a route that get no requests. provider names the provider of
// Traefik that would serve the object, or is empty.
func (e *evaluation) backendProblems(object health.Object, created time.Time, backends []route.Backend, provider string) []health.Problem {
	// Without any Service, the dashboard's user may just be missing the permission to list them.
	if len(e.Services) == 0 || e.Now.Sub(created) < applyGrace {
		return nil
	}
	missing, causes := sets.New[string](), sets.New[string]()
	correctName := shellword.Remedyf("correct the name in the %s's backend, or create the Service", object.Kind)
	hint := shellword.Remedyf("set the port in the %s's backend to the port or the name of an entry in the Service's spec.ports", object.Kind)
	for _, b := range backends {
		namespace := cmp.Or(b.Namespace, object.Namespace)
		found := slices.IndexFunc(e.Services, func(s *v1.Service) bool { return s.Namespace == namespace && s.Name == b.Name })
		switch {
		case found < 0 && namespace == object.Namespace:
			missing.Insert(b.Name)
		case found < 0:
			causes.Insert(fmt.Sprintf("namespace %s has no Service named %s", namespace, b.Name))
			hint = correctName
		case lacksPort(e.Services[found], b.Port):
			causes.Insert(fmt.Sprintf("Service %s has no port %s", b.Name, &b.Port))
		case e.Services[found].Spec.Type == v1.ServiceTypeExternalName && e.traefikSkipsExternalNames(provider):
			causes.Insert(fmt.Sprintf("Service %s has the type ExternalName, for which Traefik responds with 404", b.Name))
			hint = shellword.Remedyf("give Traefik the argument --providers.%s.allowExternalNameServices=true, or that value in its chart; "+
				"whoever can create an %s can then publish any host that Traefik reaches", provider, object.Kind)
		}
	}

	messages := sets.List(causes)
	if missing.Len() > 0 {
		messages = slices.Insert(messages, 0, "its namespace has no Service named "+strings.Join(sets.List(missing), " or "))
		hint = correctName
	}
	if len(messages) == 0 {
		return nil
	}
	return []health.Problem{{
		Code: health.IngressServiceMissing, Severity: health.Warning, Object: object,
		Message: strings.Join(messages, ", and "), Hint: hint,
	}}
}

// traefikSkipsExternalNames reports whether Traefik's arguments enable a provider, and leave it at its default of
// ignoring ExternalName Services. It is false for a Traefik that is configured by a file.
func (e *evaluation) traefikSkipsExternalNames(provider string) bool {
	isSet := func(flag string) bool {
		return slices.ContainsFunc(e.Pods, func(pod *v1.Pod) bool {
			return slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool {
				return slices.ContainsFunc(c.Args, func(arg string) bool { return strings.EqualFold(strings.TrimSuffix(arg, "=true"), flag) })
			})
		})
	}
	return provider != "" && isSet("--providers."+provider) && !isSet("--providers."+provider+".allowExternalNameServices")
}

// lacksPort reports whether a Service does not have the port of a backend. An ExternalName passes any number on.
func lacksPort(s *v1.Service, port intstr.IntOrString) bool {
	if port.StrVal == "" && (port.IntVal == 0 || s.Spec.Type == v1.ServiceTypeExternalName) {
		return false
	}
	return !slices.ContainsFunc(s.Spec.Ports, func(p v1.ServicePort) bool {
		return p.Port == port.IntVal || (port.StrVal != "" && p.Name == port.StrVal)
	})
}

// backendsOf returns the Services that an Ingress leads to.
func backendsOf(i *networkingv1.Ingress) []route.Backend {
	var all []route.Backend
	add := func(b *networkingv1.IngressBackend) {
		// With this port, AWS's controller reads the name as that of an annotation.
		if b == nil || b.Service == nil || b.Service.Port.Name == "use-annotation" {
			return
		}
		port := intstr.FromInt32(b.Service.Port.Number)
		if b.Service.Port.Name != "" {
			port = intstr.FromString(b.Service.Port.Name)
		}
		all = append(all, route.Backend{Name: b.Service.Name, Port: port})
	}
	add(i.Spec.DefaultBackend)
	for _, rule := range i.Spec.Rules {
		for _, path := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			add(&path.Backend)
		}
	}
	return all
}
