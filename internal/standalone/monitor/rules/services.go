package rules

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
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
