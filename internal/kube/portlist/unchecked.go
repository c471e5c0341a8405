package portlist

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// UncheckedAnnotation is on a stored Service in which a limited user has chosen ports that were not checked against
// a list. Only release 0.11.0 has written it. The value is "all", or the names of those choices, separated by commas.
const UncheckedAnnotation = "holdfast.dev/untrusted-ports"

// Unchecked says which parts of one port of a Service are such choices.
type Unchecked struct{ Port, NodePort, LoadBalancer, ExternalIPs bool }

// UncheckedIn reads [UncheckedAnnotation] for one port of a Service.
func UncheckedIn(service *v1.Service, port *v1.ServicePort) Unchecked {
	record := service.Annotations[UncheckedAnnotation]
	if record == "" {
		return Unchecked{}
	}
	has := func(prefix string) bool { return record == "all" || strings.Contains(","+record+",", ","+prefix) }
	name := fmt.Sprintf("%d/%s", port.Port, port.Protocol)
	return Unchecked{
		Port:         has(name + ","),
		NodePort:     has(name + "/nodePort,"),
		LoadBalancer: has("loadBalancer") || has("address:"),
		ExternalIPs:  has("externalIPs,"),
	}
}
