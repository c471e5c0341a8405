package dashboard

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func TestOverviewBeginsWithApplications(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	setStatus(api, statusapi.Status{Summaries: []appstatus.Summary{
		{Name: "shop", State: "Good", Revision: 7, Ready: 2, Desired: 2, Addresses: []string{"shop.example"}, Backup: appstatus.Backup{Oldest: time.Now().Add(-9 * time.Hour)}},
		{Name: "<wiki>", State: "Held", Revision: 1, Desired: 1, Addresses: []string{"*.example"}, Backup: appstatus.Backup{Incomplete: true}},
	}})
	s := start(t, api)
	s.shows(t, "", "<wiki> Held 0/1 1 none *.example shop Good 2/2 7 9h ago shop.example", "Pods ready")
	if markup := s.markup(t, ""); !strings.Contains(markup, `href="http://shop.example"`) || strings.Contains(markup, `href="http://*`) {
		t.Errorf("want a link for the host name, and none for the wildcard:\n%s", markup)
	}
}

func TestOverviewSaysWhatIsNotReadyOrUnknown(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	setStatus(api, statusapi.Status{Summaries: []appstatus.Summary{
		{Name: "blog", State: "Good", Revision: 1, Ready: 1, Desired: 1, Backup: appstatus.Backup{Incomplete: true, Unknown: true}},
		{Name: "shop", State: "Good", Revision: 1, Desired: 1},
	}})
	start(t, api).shows(t, "", "shop NotReady 0/1 1 –", "blog Good 1/1 1 unknown")
}

func TestErrorsPrecedeApplications(t *testing.T) {
	t.Parallel()
	rows := []appstatus.Summary{{Name: "shop", State: "Good"}}
	api := clustersim.Generate(1, 1)
	setStatus(api, statusapi.Status{Summaries: rows, Report: control.Report{Problems: []health.Problem{
		{Message: "the edit is held", Hint: `run "holdfast stop db", "cp -a /a/. /b"`},
	}}})
	s := start(t, api)
	s.shows(t, "", "the edit is held", "shop Good")
	const steps = `<p class="remedy steps">run<code class="command">holdfast stop db</code><code class="command">cp -a /a/. /b</code></p>`
	if markup := s.markup(t, ""); strings.Count(markup, steps) != 1 {
		t.Errorf("want the remedy once, as steps:\n%s", markup)
	}

	api = clustersim.Generate(1, 1)
	setStatus(api, statusapi.Status{Summaries: rows, Report: control.Report{Warnings: []health.Problem{{Severity: health.Warning, Message: "the disk fills"}}}})
	start(t, api).shows(t, "", "shop Good", "the disk fills")
}

func TestApplicationFilter(t *testing.T) {
	t.Parallel()
	var rows []appstatus.Summary
	for i := range 200 {
		rows = append(rows, appstatus.Summary{Name: fmt.Sprintf("app%03d", i), State: "Good"})
	}
	rows[150].Addresses = []string{"shop.example"}
	rows[160].Workloads = []health.Object{health.ParseObject("Deployment default/redis")}
	api := clustersim.Generate(1, 1)
	redis := control.Workload{Kind: "Deployment", Namespace: "default", Name: "redis"}
	setStatus(api, statusapi.Status{Summaries: rows, Report: control.Report{Workloads: []control.Workload{redis}}})
	s := start(t, api)

	for query, want := range map[string]string{
		"":              "1–30 of 200",
		"?q=+APP199":    "Address app199 Good",
		"?q=shop":       "Address app150 Good",
		"?q=redis":      "Address app160 Good",
		"?q=app1":       "1–30 of 100",
		"?q=%22nothing": "No application matches",
	} {
		s.shows(t, query, "Filter", want)
	}
}

func TestIsInternal(t *testing.T) {
	services := []*v1.Service{{Spec: v1.ServiceSpec{ClusterIP: "10.96.0.5"}}}
	for address, want := range map[string]bool{
		"10.96.0.5:80": true, "10.96.0.5:53/udp": true, "db.default.svc": true,
		"192.0.2.1:80": false, "192.0.2.1": false, "*:8080": false, "shop.example": false,
	} {
		if got := isInternal(address, services); got != want {
			t.Errorf("%s: got %t, want %t", address, got, want)
		}
	}
}

func TestOverviewShowsDownloads(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	setReport(api, control.Report{Downloads: control.Downloads{
		{Image: "photos:1", Applications: []string{"<photos>"}, Bytes: 300 << 20, TotalBytes: 2 << 30, BytesPerSecond: 900 << 10},
		{Image: "tool:1"},
	}})
	start(t, api).shows(t, "", "photos:1 <photos> 300 MiB of 2.0 GiB 900 KiB/s tool:1 – – –")
}
