package dashboard

import (
	"net"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

type applicationRow struct {
	appstatus.Summary
	Status state
	// Parts link to the workloads and static pods, and Links to the addresses.
	Parts, Links []link
	// IsInternal is set if the addresses work only inside the cluster. A phone has no space for those.
	IsInternal bool
}

// applicationRows returns the applications of a standalone node, those with a failure first.
func applicationRows(status *statusapi.Status, objects *workloads.Objects) []applicationRow {
	urls := applicationURLs(objects)
	existing := sets.New[health.Object]()
	for _, w := range status.Workloads {
		existing.Insert(w.Object())
	}
	var rows []applicationRow
	for _, app := range status.Summaries {
		row := applicationRow{Summary: app, Status: state{applicationLevel(app.RowState()), app.RowState()}}
		row.IsInternal = len(app.Addresses) > 0 && isInternal(app.Addresses[0], objects.Services) // A summary never mixes both kinds.
		for _, w := range filter(app.Workloads, existing.Has) {                                   // A stopped workload has no page to link to.
			row.Parts = append(row.Parts, link{w.Name, workloadURL(w.Kind, w.Namespace, w.Name)})
		}
		for _, pod := range app.StaticPods {
			row.Parts = append(row.Parts, link{pod.Name, podURL(pod.Namespace, pod.Name)})
		}
		for _, address := range app.Addresses {
			row.Links = append(row.Links, link{Text: address, URL: urls(address)})
		}
		rows = append(rows, row)
	}
	sortDescending(rows, func(r applicationRow) int { return r.Status.Level.severity() })
	return rows
}

// filterApplications returns the rows that show text as part of a name or an address.
func filterApplications(rows []applicationRow, text string) []applicationRow {
	text = strings.ToLower(strings.TrimSpace(text))
	return slices.DeleteFunc(slices.Clone(rows), func(row applicationRow) bool {
		words := append([]string{row.Name}, row.Addresses...)
		for _, part := range row.Parts {
			words = append(words, part.Text)
		}
		return !slices.ContainsFunc(words, func(word string) bool { return strings.Contains(strings.ToLower(word), text) })
	})
}

// isInternal reports whether an address is a cluster IP, or the name of a headless Service.
func isInternal(address string, services []*v1.Service) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	return strings.HasSuffix(host, ".svc") || slices.ContainsFunc(services, func(s *v1.Service) bool { return s.Spec.ClusterIP == host })
}

// applicationURLs returns a function that gives the URL for an address or a host name, or "" if a browser
// outside the cluster cannot open it.
func applicationURLs(objects *workloads.Objects) func(string) string {
	unreachable := unreachableParts(objects)
	secure := sets.New[string]()
	for _, ingress := range objects.Ingresses {
		for _, tls := range ingress.Spec.TLS {
			secure.Insert(tls.Hosts...)
		}
	}
	return func(address string) string {
		switch {
		case net.ParseIP(address) != nil:
			return "" // The port is unknown.
		case strings.ContainsAny(address, ":*"), strings.HasSuffix(address, ".svc"):
			return browserURL(address, unreachable)
		case secure.Has(address):
			return "https://" + address
		default:
			return "http://" + address
		}
	}
}

func applicationLevel(state string) level {
	switch state {
	case appstatus.Good:
		return good
	case appstatus.NotReady, appstatus.Checking, appstatus.OnTrial, appstatus.Paused:
		return warning
	case appstatus.Degraded, appstatus.Held, appstatus.Failed, appstatus.RollingBack, appstatus.RolledBack:
		return bad
	default:
		return neutral
	}
}
