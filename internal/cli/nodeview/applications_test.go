package nodeview_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func TestApplicationViews(t *testing.T) {
	t.Setenv("COLUMNS", "")
	const hash = "0123456789abcdef"
	web := health.ParseObject("Deployment default/web")
	applied := time.Date(2026, 4, 30, 9, 15, 0, 0, time.Local)
	app := control.Application{
		Name: "shop", State: "RolledBack", Message: "web crashes", Revision: 1, Files: []string{"git:shop/web.yaml"},
		Workloads: []health.Object{web}, Hosts: []string{"a.example", "b.example"}, Claims: []string{"default/db"},
		History: []control.Revision{
			{Number: 1, Time: applied, Commit: hash, Images: []string{"web:1@sha256:" + hash}, Outcome: "Good"},
			{Number: 2, Time: applied, Images: []string{"web:2"}, Outcome: "RolledBack", Message: "web crashes"},
		},
	}
	r := report()
	r.Problems, r.Images = nil, nil
	r.Applications = []control.Application{app}
	r.Pods = []control.Pod{{Namespace: "default", Name: "web-1", Source: "api", Phase: "Running", Ready: 1, Total: 1, Workload: web}}
	r.Workloads = []control.Workload{
		{Kind: "Deployment", Namespace: "default", Name: "web", Ready: 1, Desired: 1, State: control.WorkloadReady},
		{Kind: "Job", Namespace: "default", Name: "manual", Ready: 1, Desired: 1, State: control.WorkloadComplete},
	}
	git := control.Source{Name: "git", Place: "fleet.git", State: control.SourceOK, LastGood: now, Repository: &control.Repository{
		Ref: "main", Paths: []string{"."}, Applied: &control.Commit{Name: hash, Since: now},
	}}

	for name, test := range map[string]struct {
		print func(io.Writer) error
		want  string
	}{
		"status": {func(w io.Writer) error { return nodeview.PrintReport(w, r, cli.Table, now) }, `
Node edge-1 is ready: process 4711, up 60m.

APPLICATION   STATE        READY   REVISION   BACKUP   ADDRESS
shop          RolledBack   1/1     1          none     a.example +1

Nothing is wrong.

NAMESPACE   WORKLOAD     READY   STATE
default     job/manual   1/1     Complete
`},
		"status APP": {func(w io.Writer) error { return nodeview.PrintApplication(w, appstatus.Of(r, app), cli.Table, now) }, `
APPLICATION   STATE        READY   REVISION   BACKUP   ADDRESS
shop          RolledBack   1/1     1          none     a.example b.example

Cause     web crashes
Files     git:shop/web.yaml
Commit    0123456789ab
Images    web:1@0123456789ab
Volumes   default/db

NAMESPACE   WORKLOAD         READY   STATE
default     deployment/web   1/1     Ready

NAMESPACE   POD     SOURCE   READY   STATUS    RESTARTS   AGE
default     web-1   api      1/1     Running   0          -
`},
		"history": {func(w io.Writer) error { return nodeview.PrintHistory(w, app, cli.Table, now) }, `
REVISION      TIME               COMMIT         OUTCOME      IMAGES
1 (applied)   2026-04-30 09:15   0123456789ab   Good         web:1@0123456789ab
2             2026-04-30 09:15   -              RolledBack   web:2

Revision 2: web crashes
`},
		"sources": {func(w io.Writer) error {
			return nodeview.PrintSources(w, []control.Source{git}, r.Applications, cli.Table, now)
		}, `
SOURCE   STATE   LAST SUCCESS   PODS   OTHERS   PROBLEMS   PLACE
git      ok      0s ago         0      0        0          fleet.git

Repository    fleet.git, ref main, paths .
Accepted      0123456789ab, 0s ago
Outcome       1 RolledBack
Last contact  0s ago

shop is RolledBack at revision 1: web crashes
`},
	} {
		var out strings.Builder
		if err := test.print(&out); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(test.want, "\n"+out.String()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestOutcomeStatesACauseOnce(t *testing.T) {
	t.Setenv("COLUMNS", "")
	const cause = "web crashes"
	apps := []control.Application{{Name: "shop", State: "RolledBack", Message: cause, Files: []string{"web.yaml"}}}
	for name, problems := range map[string][]health.Problem{
		"no problem":                   nil,
		"a problem of its file":        {{File: "web.yaml", Message: cause}},
		"a problem of the application": {{Object: control.ApplicationObject("shop"), Message: cause}},
		"a problem of another":         {{Object: control.ApplicationObject("blog"), Message: "db crashes"}},
	} {
		var out strings.Builder
		if err := nodeview.PrintOutcomes(&out, apps, nil, problems, cli.Table, now); err != nil {
			t.Fatal(err)
		}
		if strings.Count(out.String(), cause) != 1 {
			t.Errorf("%s: want the cause once:\n%s", name, &out)
		}
	}
}

func TestApplicationRow(t *testing.T) {
	t.Setenv("COLUMNS", "")
	web := health.ParseObject("Deployment default/web")
	for want, edit := range map[string]func(*control.Report){
		"shop Good 1/1 1 none":     func(*control.Report) {},
		"shop Good 1/1 1 unknown":  func(r *control.Report) { r.AddProblems(health.Problem{Code: health.StatusIncomplete}) },
		"shop Good - 1 none":       func(r *control.Report) { r.Workloads[0].Ready, r.Workloads[0].Desired = 0, 0 },
		"shop NotReady 0/1 1 none": func(r *control.Report) { r.Workloads[0].Ready = 0 },
		"shop NotReady 1/2 1 none": func(r *control.Report) { r.Workloads[0].Desired = 2 },
		"shop OnTrial 0/1 1 none":  func(r *control.Report) { r.Workloads[0].Ready, r.Applications[0].State = 0, appstatus.OnTrial },
		"shop Degraded 0/1 1 none": func(r *control.Report) { r.Workloads[0].Ready, r.Problems = 0, []health.Problem{{Object: web}} },
	} {
		r := &control.Report{
			PID: 1, Ready: true, Backups: &control.Backups{},
			Applications: []control.Application{{Name: "shop", State: appstatus.Good, Revision: 1, Workloads: []health.Object{web}, Claims: []string{"default/db"}}},
			Workloads:    []control.Workload{{Kind: web.Kind, Namespace: web.Namespace, Name: web.Name, Ready: 1, Desired: 1}},
		}
		edit(r)

		var out strings.Builder
		if err := nodeview.PrintReport(&out, r, cli.Table, now); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("want the row %q, got\n%s", want, &out)
		}
	}
}

func TestStatusNamesAGuessedRename(t *testing.T) {
	var out strings.Builder
	d := appstatus.Details{Application: control.Application{Name: "blog", State: appstatus.OnTrial, RenameOf: "site"}}
	if err := nodeview.PrintApplication(&out, d, cli.Table, now); err != nil {
		t.Fatal(err)
	}
	if want := "taken as a rename of application site"; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
