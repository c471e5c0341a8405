package serviceproxy

import (
	"fmt"
	"net/netip"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// problems returns the problems after a sync that ended with errSync.
func (s *syncer) problems(errSync error) []health.Problem {
	var problems []health.Problem
	node := health.Node(s.cfg.NodeName)
	if errSync != nil {
		problems = append(problems, health.Problem{
			Code: health.ServiceRulesFailed, Severity: health.Error, Object: node,
			Message: "cannot sync the rules of Services: " + errSync.Error(),
			Hint:    "the previous rules stay in effect, and the sync is retried",
		})
	}

	if o := s.host.overlap; o != nil {
		problems = append(problems, health.Problem{
			Code: health.ServiceRangeOverlaps, Severity: health.Error, Object: node,
			Message: fmt.Sprintf("the Service range %s overlaps %s of %s; cluster IPs work only from this node's pods", s.cfg.Network.ServiceRange, o.Prefix, o.By),
			Hint:    "from the host, use a NodePort or LoadBalancer Service, or free the range",
		})
	}

	reported := map[health.Problem]bool{}
	for _, c := range s.conflicts {
		if p := c.problem(); !reported[p] {
			reported[p] = true
			problems = append(problems, p)
		}
	}

	for _, c := range s.shadowed {
		p := c.problem()
		p.Severity = health.Warning
		p.Hint = "give the Service or the other software another port"
		problems = append(problems, p)
	}

	problems = append(problems, s.unlistedProblems()...)
	problems = append(problems, s.closedProblems()...)

	seen := map[types.NamespacedName]bool{}
	for _, port := range s.sorted {
		if !port.hostBalanced || seen[port.service] {
			continue
		}
		seen[port.service] = true
		service, err := s.cfg.Services.Lister().Services(port.service.Namespace).Get(port.service.Name)
		if err != nil {
			continue
		}
		// The problems of a dual-stack Service are reported only by the proxy of its first family.
		families := service.Spec.IPFamilies
		if len(families) == 0 || families[0] == s.cfg.Network.ipFamily() {
			problems = append(problems, s.cfg.loadBalancerProblems(service)...)
		}
	}
	return problems
}

func (c conflict) problem() health.Problem {
	p := health.Problem{
		Code: health.ServicePortInUse, Severity: health.Error, Object: health.Object{Kind: "Service", Namespace: c.service.Namespace, Name: c.service.Name},
		Message: c.message, Hint: "free the port or choose another",
	}
	if c.loadBalancer && c.withService {
		p.Hint = hostport.ShareRemedy
	}
	if c.reserved {
		p.Hint = "choose another port; or, if the node is meant to use this Service, move it to a namespace without such a label, or remove the label from a namespace that has no accounts"
	}
	if c.noAddress {
		p.Code = health.LoadBalancerIPUnavailable
		p.Hint = "add the address to an interface of the host, or remove it from the Service to use all addresses"
	}
	return p
}

// loadBalancerProblems returns the settings of a LoadBalancer that do not have their full effect.
func (c Config) loadBalancerProblems(service *v1.Service) []health.Problem {
	var problems []health.Problem
	object := health.Object{Kind: "Service", Namespace: service.Namespace, Name: service.Name}
	for _, text := range c.Network.pin(service).unusable {
		p := health.Problem{
			Code: health.LoadBalancerIPUnavailable, Severity: health.Error, Object: object,
			Message: fmt.Sprintf("the requested address %q is not a unicast address of one of the Service's IP families", text),
			Hint:    "correct it, or remove it from the Service to use all addresses",
		}
		// Removing a loopback address would publish a port that was meant to be private.
		if addr, err := netip.ParseAddr(text); err == nil && addr.IsLoopback() {
			p.Message = "a LoadBalancer cannot be restricted to the loopback address " + text
			p.Hint = "change the type to ClusterIP, and give the container's port a hostPort and the hostIP 127.0.0.1"
		}
		problems = append(problems, p)
	}
	return problems
}
