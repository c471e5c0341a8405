package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// applyGrace is how long the rules wait for the rest of an edit, such as the workload of a new Service.
const applyGrace = 10 * time.Second

func (e *evaluation) serviceProblems() []health.Problem {
	var problems []health.Problem
	endpoints := e.SlicesByService()
	for _, s := range e.Services {
		object := workloads.Ref("Service", s)
		if own := endpoints[object]; len(own) > 0 {
			problems = append(problems, missingPorts(s, own)...)
			continue
		}
		if maySelectNothing(s) || e.Stopped.Has(object) || e.isInTransition(s) || e.Now.Sub(s.CreationTimestamp.Time) < applyGrace {
			continue
		}
		// A selected workload without ready pods has its own problem, or is scaled to zero.
		selectsWorkload := slices.ContainsFunc(e.workloads, func(w workloads.Workload) bool {
			return workloads.Selects(s, w.Object.Namespace, w.PodLabels())
		})
		selectsPod := slices.ContainsFunc(e.Pods, func(p *v1.Pod) bool {
			return !workloads.HasEnded(p) && workloads.Selects(s, p.Namespace, p.Labels)
		})
		if !selectsWorkload && !selectsPod {
			problems = append(problems, health.Problem{
				Code: health.ServiceWithoutEndpoints, Severity: severityWithoutEndpoints(s), Object: object,
				Message: "no endpoints: no pod has the labels " + labels.Set(s.Spec.Selector).String(),
				Hint:    "make spec.selector match the labels of the pods",
			})
		}
	}
	return problems
}

// severityWithoutEndpoints returns Error for a Service that a manifest publishes on the host, because clients then
// meet a dead port. Any other Service may be waiting for a workload that is optional or comes later.
func severityWithoutEndpoints(s *v1.Service) health.Severity {
	isPublished := s.Spec.Type == v1.ServiceTypeLoadBalancer || s.Spec.Type == v1.ServiceTypeNodePort
	if isPublished && s.Labels[wellknown.ManifestLabel] != "" {
		return health.Error
	}
	return health.Warning
}

// isInTransition reports whether a Service of the manifests may lack its workload only for now: its application
// is paused or has a workload that does not exist yet, or an edit has removed the Service, which is pruned after
// its workload.
func (e *evaluation) isInTransition(s *v1.Service) bool {
	for _, app := range e.Applications {
		if slices.Contains(app.Services, workloads.Ref("Service", s)) {
			return app.State == appstatus.Paused || slices.ContainsFunc(app.Workloads, e.isAwaited)
		}
	}
	return len(e.Applications) > 0 && s.Labels[wellknown.ManifestLabel] != ""
}

// isAwaited reports whether a declared workload has yet to be created. A Job that does not exist may have expired.
func (e *evaluation) isAwaited(declared health.Object) bool {
	return declared.Kind != "Job" && !slices.ContainsFunc(e.workloads, func(w workloads.Workload) bool { return w.Object == declared })
}

// maySelectNothing reports whether a Service without pods is probably intended. A Kubernetes operator
// creates Services for roles that no pod may have. A chart's headless Service often only names what to monitor,
// such as the control plane of a cluster.
func maySelectNothing(s *v1.Service) bool {
	if len(s.Spec.Selector) == 0 || s.Spec.Type == v1.ServiceTypeExternalName {
		return true
	}
	isHeadless := s.Spec.ClusterIP == v1.ClusterIPNone
	return len(s.OwnerReferences) > 0 || (isHeadless && isOfChart(s))
}

func isOfChart(s *v1.Service) bool {
	return s.Labels["app.kubernetes.io/managed-by"] == "Helm" || s.Labels["heritage"] == "Helm"
}

const listeningPortHint = "the port on which the application listens, and let it listen on all addresses, not only on localhost; " +
	`for a UDP port, add "protocol: UDP"`

// refusalProblems reports the ports of Input.Refused, unless one of causes explains them.
func (e *evaluation) refusalProblems(causes []health.Problem) []health.Problem {
	errors, _ := health.Split(causes)
	failing := affected(errors)
	var problems []health.Problem
	for _, r := range e.Refused {
		workload := e.owners.OfPod(r.Pod)
		if failing.Has(workload) {
			continue
		}
		s := r.Service
		if s == nil {
			problems = append(problems, health.Problem{
				Code: health.TargetPortRefused, Severity: health.Warning, Object: workload,
				Message: fmt.Sprintf("hostPort %d leads to TCP port %d, on which the pod refuses connections", r.HostPort, r.Port),
				Hint:    "set containerPort to " + listeningPortHint,
			})
			continue
		}
		// Generated Services often list ports of features that are turned off.
		isGenerated := len(s.OwnerReferences) > 0 || isOfChart(s)
		if isGenerated && !r.AllPorts {
			continue
		}
		p := health.Problem{
			Code: health.TargetPortRefused, Severity: health.Warning, Object: workloads.Ref("Service", s),
			Field:   fmt.Sprintf("spec.ports[%d].targetPort", r.Index),
			Message: fmt.Sprintf("its ready pods refuse connections to TCP port %d", r.Port),
			Hint:    "set targetPort to " + listeningPortHint,
		}
		if r.AllPorts {
			p.Severity = health.Error
		}
		problems = append(problems, p)
	}
	return problems
}

// missingPorts reports each named target port that none of a Service's pods has.
func missingPorts(s *v1.Service, own []*discoveryv1.EndpointSlice) []health.Problem {
	served := sets.New[string]()
	for _, slice := range own {
		for _, p := range slice.Ports {
			served.Insert(ptr.Deref(p.Name, ""))
		}
	}
	var problems []health.Problem
	for i, p := range s.Spec.Ports {
		if p.TargetPort.StrVal != "" && !served.Has(p.Name) {
			problems = append(problems, health.Problem{
				Code: health.TargetPortMissing, Severity: health.Warning, Object: workloads.Ref("Service", s),
				Field:   fmt.Sprintf("spec.ports[%d].targetPort", i),
				Message: fmt.Sprintf("no selected pod has a port named %q", p.TargetPort.StrVal),
				Hint:    "name the container's port, or use its number",
			})
		}
	}
	return problems
}

func (e *evaluation) ingressProblems() []health.Problem {
	var classes []networkingv1.IngressClass
	for _, class := range e.IngressClasses {
		classes = append(classes, *class)
	}
	var problems []health.Problem
	for _, i := range e.Ingresses {
		if cause, hint := advice.Ingress(i.Name, i.Spec.IngressClassName, classes); cause != "" {
			problems = append(problems, health.Problem{
				Code: health.IngressWithoutController, Severity: health.Warning, Object: workloads.Ref("Ingress", i),
				Message: cause, Hint: hint,
			})
		}
		problems = append(problems, e.missingBackends(i)...)
	}
	return problems
}

// missingBackends reports the Services that an Ingress leads to and that do not exist, and the ports that they lack.
func (e *evaluation) missingBackends(i *networkingv1.Ingress) []health.Problem {
	// Without any Service, the dashboard's user may just lack the permission to list them.
	if len(e.Services) == 0 || e.Now.Sub(i.CreationTimestamp.Time) < applyGrace {
		return nil
	}
	services, ports := sets.New[string](), sets.New[string]()
	for _, b := range backendServices(i) {
		found := slices.IndexFunc(e.Services, func(s *v1.Service) bool { return s.Namespace == i.Namespace && s.Name == b.Name })
		if found < 0 {
			services.Insert(b.Name)
		} else if lacksPort(e.Services[found], b.Port) {
			ports.Insert(fmt.Sprintf("Service %s has no port %s", b.Name, cmp.Or(b.Port.Name, fmt.Sprint(b.Port.Number))))
		}
	}

	causes, hint := sets.List(ports), shellword.Remedyf("set the port in the Ingress's backend to the port or the name of an entry in the Service's spec.ports")
	if services.Len() > 0 {
		causes = slices.Insert(causes, 0, "its namespace has no Service named "+strings.Join(sets.List(services), " or "))
		hint = "correct the name in the Ingress's backend, or create the Service"
	}
	if len(causes) == 0 {
		return nil
	}
	return []health.Problem{{
		Code: health.IngressServiceMissing, Severity: health.Warning, Object: workloads.Ref("Ingress", i),
		Message: strings.Join(causes, ", and "), Hint: hint,
	}}
}

// lacksPort reports whether a Service does not have the port of a backend. An ExternalName passes any number on.
func lacksPort(s *v1.Service, port networkingv1.ServiceBackendPort) bool {
	if s.Spec.Type == v1.ServiceTypeExternalName && port.Name == "" {
		return false
	}
	return !slices.ContainsFunc(s.Spec.Ports, func(p v1.ServicePort) bool {
		return p.Port == port.Number || (port.Name != "" && p.Name == port.Name)
	})
}

// backendServices returns the Services that an Ingress leads to.
func backendServices(i *networkingv1.Ingress) []*networkingv1.IngressServiceBackend {
	var all []*networkingv1.IngressServiceBackend
	add := func(b *networkingv1.IngressBackend) {
		// With this port, AWS's controller reads the name as that of an annotation.
		if b != nil && b.Service != nil && b.Service.Port.Name != "use-annotation" {
			all = append(all, b.Service)
		}
	}
	add(i.Spec.DefaultBackend)
	for _, rule := range i.Spec.Rules {
		for _, path := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			add(&path.Backend)
		}
	}
	return all
}
