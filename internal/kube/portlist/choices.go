package portlist

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// ChoicesAnnotation is on a Service that has ports of the host which the node's owner has not chosen. Those ports are
// served only while the namespace lists them. The embedded API writes the annotation. Its value names the choices,
// as in "80/TCP,81/TCP/nodePort", or is "all".
const ChoicesAnnotation = "holdfast.dev/untrusted-ports"

// Choices says which parts of one port of a Service the owner has not chosen.
type Choices struct {
	// Port is the port of the load balancer and of the external IPs.
	Port bool
	// NodePort is the node port. Allocated is set too if the API has picked it, because the writer has named none.
	NodePort, Allocated bool
	// ExternalIPs are the addresses, which no list can allow.
	ExternalIPs bool
}

// ParseChoices reads a value of [ChoicesAnnotation] for one port of its Service.
func ParseChoices(record string, port int32, protocol v1.Protocol) Choices {
	if record == "" {
		return Choices{}
	}
	if record == "all" {
		return Choices{Port: true, NodePort: true, ExternalIPs: true}
	}

	has := func(prefix string) bool { return strings.Contains(","+record+",", ","+prefix) }
	name := portName(port, protocol)
	return Choices{
		Port:        has(name+",") || has("loadBalancer") || has("address:"), // release 0.11.0 has written the last two
		NodePort:    has(name + "/nodePort,"),
		Allocated:   has(name + "/allocated,"),
		ExternalIPs: has("externalIPs,"),
	}
}

// Entries returns the entries of [ChoicesAnnotation] for one port. Two ports can have an entry in common.
func (c Choices) Entries(port int32, protocol v1.Protocol) []string {
	name := portName(port, protocol)
	var entries []string
	add := func(isSet bool, entry string) {
		if isSet {
			entries = append(entries, entry)
		}
	}
	add(c.Port, name)
	add(c.NodePort, name+"/nodePort")
	add(c.Allocated, name+"/allocated")
	add(c.ExternalIPs, "externalIPs")
	return entries
}

func portName(port int32, protocol v1.Protocol) string { return fmt.Sprintf("%d/%s", port, protocol) }
