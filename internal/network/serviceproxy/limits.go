package serviceproxy

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// This file has the limits on the ports of a namespace with limited users:
//
//   - A port that the owner has not chosen is served only while the namespace lists it.
//   - A listed port is not served on loopback. The host's programs, the node among them, trust whatever responds there.
//   - A listed port is not served at all if a server in the node's settings has it at another address of the host.
//   - The node's requests to such a server do not reach the owner's Services either, because a user can put a pod behind
//     them. Other hosts still reach those Services.

// A condition is what an exposure needs in order to be served in a namespace of limited users.
type condition int

const (
	unconditional condition = iota
	ifListed                // the namespace lists the port
	optional                // like ifListed, but no client has named the port, so it is not missed
	never                   // a limited user has chosen the external IP
)

func listedIf(isForeign bool) condition {
	if isForeign {
		return ifListed
	}
	return unconditional
}

// A limit is what keeps an exposure from some or all of its addresses. The zero value is no limit.
type limit struct {
	// withheld is set if the exposure is not served at all.
	withheld bool
	// offLoopback is set if it is not served on loopback, and offHost if it is not served to the host's own programs.
	offLoopback, offHost bool
	// setting names the node's setting that is the cause, if the owner may expect the exposure to be served.
	setting string
}

// listOf returns the listed ports of a namespace, and whether the namespace is limited.
func (c Config) listOf(name string) (listed portlist.List, isLimited bool) {
	namespace, err := c.Namespaces.Lister().Get(name)
	if err != nil {
		return nil, true // The namespace has been deleted, or is so new that its event is still to come.
	}
	return portlist.Of(namespace), portlist.AppliesTo(namespace)
}

// limitOf returns the limit on an exposure of a port.
func (s *syncer) limitOf(port *servicePort, e exposure) limit {
	listed, isLimited := s.cfg.listOf(port.service.Namespace)
	if !isLimited {
		return limit{}
	}

	isListed := listed.Has(portlist.Port(int32(e.port)))
	switch onLoopback, elsewhere := s.serversAt(e.frontend); {
	case e.condition == never, e.condition != unconditional && !isListed:
		return limit{withheld: true}
	case elsewhere != "":
		return limit{withheld: isListed, offHost: true, setting: elsewhere}
	case isListed:
		return limit{offLoopback: true}
	default:
		return limit{offLoopback: onLoopback != "", setting: onLoopback}
	}
}

// reservedConflict returns the conflict of a candidate with a server in the node's settings.
func (b *binder) reservedConflict(c candidate) conflict {
	place := ""
	switch {
	case c.limit.offLoopback:
		place = " on 127.0.0.1"
	case !c.limit.withheld:
		place = " to the host itself"
	}
	found := b.conflict(c, fmt.Sprintf("is not served%s, because the node's setting %s uses it, and limited users may write in a namespace with a Pod Security label", place, c.limit.setting))
	found.reserved = true
	found.loadBalancer = c.loadBalancer && c.limit.withheld
	return found
}

// unlistedProblems returns the problems of the Services whose exposures do not meet their conditions.
func (s *syncer) unlistedProblems() []health.Problem {
	ports, externalIPs := map[types.NamespacedName]portlist.List{}, map[types.NamespacedName]bool{}
	for _, c := range s.withheld {
		name := c.target.service
		switch c.condition {
		case unconditional, optional:
		case never:
			externalIPs[name] = true
		case ifListed:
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
			add(name, "spec.ports", fmt.Sprintf("port %s of the host is not served, because you have not chosen it, and the namespace does not list it", missing),
				shellword.Remedyf("to serve it, run %q; otherwise remove it from the Service", portlist.AllowCommand(namespace, missing)))
		}
	}
	for name := range externalIPs {
		remove := shellword.Command("holdfast kubectl patch service", name.Name).Flag("-n", name.Namespace).Flag("-p", `{"spec":{"externalIPs":null}}`)
		add(name, "spec.externalIPs", "the external IPs are not served, because a limited user has chosen them",
			shellword.Remedyf("to remove them, run %q; if you have chosen all addresses and ports of this Service, remove its annotation %s instead", remove, portlist.ChoicesAnnotation))
	}
	health.Sort(problems)
	return problems
}
