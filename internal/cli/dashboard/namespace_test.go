package dashboard

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func TestNamespaceShowsNothingOfOthers(t *testing.T) {
	t.Parallel()
	var status statusapi.Status
	status.Backups = &control.Backups{}
	status.Warnings = []health.Problem{{Severity: health.Warning, Object: health.Node("n1"), Message: "the clock is wrong"}}
	rejected := &control.Commit{Name: "abc", Reason: "git:payroll.yaml is invalid", Problems: []health.Problem{{File: "git:payroll.yaml"}}}
	git := control.Source{Name: control.SourceGit, State: control.SourceOK, Repository: &control.Repository{Rejected: rejected}}
	dir := control.Source{Name: "file", State: control.SourceOK, Ignored: []control.IgnoredFile{{File: "payroll.txt"}}}
	for _, ns := range []string{"shop", "payroll"} {
		web := health.Object{Kind: "Deployment", Namespace: ns, Name: ns + "-web"}
		invalid := health.Problem{File: ns + ".yaml", Line: 3, Text: "line of " + ns}
		dir.Objects = append(dir.Objects, control.SourceObject{Kind: web.Kind, Namespace: ns, Name: web.Name, Place: ns + ".yaml:1"})
		chart := health.Object{Kind: "HelmChart", Namespace: "default", Name: ns + "-db"}
		dir.Objects = append(dir.Objects, control.SourceObject{Kind: chart.Kind, Namespace: chart.Namespace, Name: chart.Name, Place: ns + ".yaml:9"})
		status.Problems = append(status.Problems, health.Problem{Object: chart, Message: "the chart of " + ns + " is held"})
		dir.Problems = append(dir.Problems, invalid)
		status.Problems = append(status.Problems, invalid, health.Problem{Object: web}, health.Problem{Object: control.ApplicationObject(ns)})
		status.Past = append(status.Past, control.PastProblem{Problem: health.Problem{File: ns + ".yaml", Message: "history of " + ns}})
		status.Applications = append(status.Applications, control.Application{Name: ns, State: "Held", Files: []string{ns + ".yaml"}})
		status.Summaries = append(status.Summaries, appstatus.Summary{Name: ns, State: "Held", Workloads: []health.Object{web}})
		status.Workloads = append(status.Workloads, control.Workload{Kind: web.Kind, Namespace: ns, Name: web.Name})
		status.Services = append(status.Services, control.Service{Namespace: ns, Name: ns + "-port"})
		status.Downloads = append(status.Downloads, control.Download{Image: ns + ":2", Applications: []string{ns}})
		status.Disks = append(status.Disks, lifecycle.Status{Path: "/mnt/" + ns, Claim: ns + "/data"})
		status.Backups.Volumes = append(status.Backups.Volumes, control.VolumeBackup{Name: ns + "/data"})
	}
	status.Sources = []control.Source{dir, git}
	api := clustersim.New()
	api.Set("persistentvolumes", decode[v1.PersistentVolumeList](t, `items:
- {metadata: {name: pv-of-payroll}, spec: {claimRef: {namespace: payroll}}}
- {metadata: {name: pv-of-shop}, spec: {claimRef: {namespace: shop}}}`))
	setStatus(api, status)

	s := startIn(t, api, "shop")
	for path, texts := range map[string][]string{
		"":        {"4 errors and 1 warning", "the chart of shop is held", "line of shop", "the clock is wrong", "shop Held", "shop:2", "shop-web", "shop-port", "history of shop"},
		"storage": {"shop/data", "pv-of-shop", "/mnt/shop"},
		"sources": {"shop.yaml 1 error", "line of shop", "commit rejected", "the dashboard of all namespaces shows the cause"},
	} {
		s.shows(t, path, texts...)
		s.hides(t, path, "payroll")
	}
}
