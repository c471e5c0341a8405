package serviceproxy

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// This file handles the LoadBalancers that stay on all addresses after an upgrade from 0.2.0 or earlier. Those
// releases ignored the addresses that a Service requests.

// pinnedAnnotation, if "true", restricts a Service to its requested addresses even if Config.Unpinned exempts
// the Service.
const pinnedAnnotation = "holdfast.dev/pinned"

// Pins maps Services to the result of loadbalancer.RequestedAddresses.
type Pins map[types.UID]string

// isUnpinned reports whether Config.Unpinned exempts a Service from its requested addresses. The exemption
// ends when the Service requests other addresses.
func (c Config) isUnpinned(service *v1.Service) bool {
	if c.Unpinned == nil || service.Annotations[pinnedAnnotation] == "true" {
		return false
	}
	recorded, ok := c.Unpinned()[service.UID]
	return ok && recorded == loadbalancer.RequestedAddresses(service)
}

// unpinnedProblem returns the warning for a Service that is exempt from its requested addresses.
func (c Config) unpinnedProblem(service *v1.Service, object health.Object, host *hostState) health.Problem {
	hint := shellword.Remedyf("the host lacks that address: remove it from the Service, or add it to an interface")
	p := c.Network.parsePin(service)
	hostHasAll := len(p.unusable) == 0 && len(without(p.addresses, host.addresses)) == 0
	if hostHasAll {
		annotate := shellword.Command("holdfast kubectl annotate").Flag("-n", service.Namespace).Arg("service", service.Name, pinnedAnnotation+"=true")
		hint = shellword.Remedyf("once clients use no other address, run %q", annotate)
	}
	return health.Problem{
		Code: health.LoadBalancerIPIgnored, Severity: health.Warning, Object: object,
		Message: fmt.Sprintf("served on all addresses, as before the upgrade to 0.3.0, although it requests %q", loadbalancer.RequestedAddresses(service)),
		Hint:    hint,
	}
}
