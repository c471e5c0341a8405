package dashboard

import (
	"net"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// unknownNode stands for the address of a node port if no node can be read.
const unknownNode = "NODE"

// nonHTTPPorts are the usual ports of SSH, mail, DNS, MQTT and databases.
var nonHTTPPorts = []string{"22", "25", "53", "465", "587", "993", "1883", "3306", "5432", "5672", "6379", "8883", "27017"}

type serviceRow struct {
	control.Service
	Links []link
}

// serviceRows returns the Services with their addresses. hostIP is the address of node ports.
func serviceRows(objects *workloads.Objects, hostIP string) []serviceRow {
	unreachable := unreachableHosts(objects)
	var rows []serviceRow
	for _, s := range objects.SummarizeServices(hostIP) {
		row := serviceRow{Service: s}
		for _, address := range s.Addresses {
			row.Links = append(row.Links, link{Text: address, URL: browserURL(address, unreachable)})
		}
		rows = append(rows, row)
	}
	return rows
}

// unreachableHosts returns the hosts of addresses that work only inside the cluster.
func unreachableHosts(objects *workloads.Objects) sets.Set[string] {
	hosts := sets.New(unknownNode)
	for _, s := range objects.Services {
		hosts.Insert(s.Spec.ClusterIP)
	}
	return hosts
}

// browserURL returns the URL for an address, or "" if a browser outside the cluster cannot open it. Any TCP
// port that is not in nonHTTPPorts is assumed to serve HTTP.
func browserURL(address string, unreachable sets.Set[string]) string {
	host, port, err := net.SplitHostPort(address)
	isTCP := err == nil && !strings.Contains(port, "/")
	switch {
	case !isTCP, unreachable.Has(host), slices.Contains(nonHTTPPorts, port):
		return ""
	case port == "443", port == "8443":
		return "https://" + address
	default:
		return "http://" + address
	}
}
