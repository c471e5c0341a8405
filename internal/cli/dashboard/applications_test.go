package dashboard

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func TestOverviewBeginsWithApplications(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("status", statusapi.Status{Summaries: []appstatus.Summary{
		{Name: "shop", State: "Good", Revision: 7, Ready: 2, Desired: 2, Addresses: []string{"shop.example"}, Backup: appstatus.Backup{Oldest: time.Now().Add(-9 * time.Hour)}},
		{Name: "<wiki>", State: "Held", Revision: 1, Desired: 1, Addresses: []string{"*.example"}, Backup: appstatus.Backup{Incomplete: true}},
	}})
	s := start(t, api)
	s.shows(t, "", "<wiki> Held 0/1 1 none *.example shop Good 2/2 7 9h ago shop.example", "Pods ready")
	if markup := s.markup(t, ""); !strings.Contains(markup, `href="http://shop.example"`) || strings.Contains(markup, `href="http://*`) {
		t.Errorf("want a link for the host name, and none for the wildcard:\n%s", markup)
	}
}

func TestOverviewShowsDownloads(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("status", statusapi.Status{Downloads: control.Downloads{
		{Image: "photos:1", Applications: []string{"<photos>"}, Bytes: 300 << 20, TotalBytes: 2 << 30, BytesPerSecond: 900 << 10},
		{Image: "tool:1"},
	}})
	start(t, api).shows(t, "", "photos:1 <photos> 300 MiB of 2.0 GiB 900 KiB/s tool:1 – – –")
}
