package serviceproxy

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// The API admits a limited user's port only if the owner has listed it. This file applies the same rule to the stored
// Services that have not passed that check; see [portlist.UncheckedAnnotation].

// A condition is what an exposure needs in order to be served in a namespace of limited users.
type condition int

const (
	unconditional condition = iota
	ifListed                // the namespace lists the port
	never                   // a limited user has chosen the external IP
)

func listedIf(isUnchecked bool) condition {
	if isUnchecked {
		return ifListed
	}
	return unconditional
}

// withholds reports whether an exposure of a port does not meet its condition.
func (c Config) withholds(port *servicePort, e exposure) bool {
	if e.condition == unconditional {
		return false
	}
	namespace, err := c.Namespaces.Lister().Get(port.service.Namespace)
	if err != nil {
		return true // the namespace has been deleted
	}
	return podsecurity.IsLimited(namespace) && (e.condition == never || !portlist.Of(namespace).Has(portlist.Port(int32(e.port))))
}

// unlistedProblems returns the problems of the Services with withheld exposures. The node port of a LoadBalancer is
// no problem, because a limited user's new LoadBalancer gets none either.
func (s *syncer) unlistedProblems() []health.Problem {
	ports, externalIPs := map[types.NamespacedName]portlist.List{}, map[types.NamespacedName]bool{}
	for _, c := range s.withheld {
		name := c.target.service
		isSpare := c.target.hostBalanced && !c.loadBalancer && !c.addr.IsValid()
		switch {
		case c.condition == never:
			externalIPs[name] = true
		case !isSpare:
			ports[name] = ports[name].With(portlist.Port(int32(c.port)))
		}
	}

	var problems []health.Problem
	add := func(name types.NamespacedName, field, message string, hint shellword.Remedy) {
		problems = append(problems, health.Problem{
			Code: health.ServicePortNotListed, Severity: health.Error, Field: field, Message: message, Hint: hint,
			Object: health.Object{Kind: "Service", Namespace: name.Namespace, Name: name.Name},
		})
	}
	for name, missing := range ports {
		if namespace, err := s.cfg.Namespaces.Lister().Get(name.Namespace); err == nil {
			add(name, "spec.ports", fmt.Sprintf("port %s of the host is not served, because a limited user has chosen it, and the namespace does not list it", missing),
				shellword.Remedyf("to serve it, run %q; otherwise remove it from the Service", portlist.AllowCommand(namespace, missing)))
		}
	}
	for name := range externalIPs {
		remove := shellword.Command("holdfast kubectl patch service", name.Name).Flag("-n", name.Namespace).Flag("-p", `{"spec":{"externalIPs":null}}`)
		add(name, "spec.externalIPs", "the external IPs are not served, because a limited user has chosen them",
			shellword.Remedyf("to remove them, run %q; if you have chosen all addresses and ports of this Service, remove its annotation %s instead", remove, portlist.UncheckedAnnotation))
	}
	health.Sort(problems)
	return problems
}
