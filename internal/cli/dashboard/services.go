package dashboard

import (
	"net"
	"slices"
	"strconv"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// unknownNode stands for the address of a node port if no node can be read.
const unknownNode = "NODE"

// The ports below 1024 belong to other protocols, such as SSH and SMB, except lowHTTPPorts. Any other port
// is assumed to serve HTTP, except nonHTTPPorts: those of MQTT, NFS, remote desktops, databases and games.
var (
	lowHTTPPorts = []int{80, 81, 82, 83, 84, 85, 443, 631}
	nonHTTPPorts = []int{1433, 1883, 2049, 2222, 3306, 3389, 5432, 5672, 5900, 6379, 8883, 11211, 22000, 25565, 27017}
)

func mayServeHTTP(port int) bool {
	return slices.Contains(lowHTTPPorts, port) || (port >= 1024 && !slices.Contains(nonHTTPPorts, port))
}

type serviceRow struct {
	control.Service
	Links []link
}

// serviceRows returns the Services with links to their addresses.
func serviceRows(services []control.Service, objects *workloads.Objects) []serviceRow {
	unreachable := unreachableParts(objects)
	var rows []serviceRow
	for _, s := range services {
		row := serviceRow{Service: s}
		for _, address := range s.Addresses {
			row.Links = append(row.Links, link{Text: address, URL: browserURL(address, unreachable)})
		}
		rows = append(rows, row)
	}
	return rows
}

// unreachableParts returns the hosts that work only inside the cluster, and the node ports that lead to another
// protocol than HTTP.
func unreachableParts(objects *workloads.Objects) sets.Set[string] {
	parts := sets.New(unknownNode)
	for _, s := range objects.Services {
		parts.Insert(s.Spec.ClusterIP)
		for _, p := range s.Spec.Ports {
			if p.Protocol == v1.ProtocolTCP && !mayServeHTTP(int(p.Port)) {
				parts.Insert(strconv.Itoa(int(p.NodePort)))
			}
		}
	}
	return parts
}

// browserURL returns the URL for an address, or "" if a browser outside the cluster cannot open it.
func browserURL(address string, unreachable sets.Set[string]) string {
	host, port, err := net.SplitHostPort(address)
	number, errNumber := strconv.Atoi(port) // The port of another protocol than TCP has a suffix.
	switch {
	case err != nil, errNumber != nil, unreachable.HasAny(host, port), !mayServeHTTP(number):
		return ""
	case port == "443", port == "8443":
		return "https://" + address
	default:
		return "http://" + address
	}
}
