package nodeview_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func report() *control.Report {
	return &control.Report{
		Node: "edge-1", RootDir: "/var/lib/holdfast", PID: 4711, Ready: true, Started: now.Add(-time.Hour),
		Components: []control.Component{{Name: "containerd", State: control.Running, Since: now.Add(-time.Hour)}},
		Sources:    []control.Source{{Name: "file", State: control.SourceOK, LastGood: now.Add(-5 * time.Second), Place: "/srv/pods", Objects: []control.SourceObject{{Kind: "Pod"}, {Kind: "Secret"}}}},
		Pods: []control.Pod{
			{Namespace: "default", Name: "web-edge-1", Source: "file", Phase: "Running", Ready: 1, Total: 1, Started: now.Add(-time.Minute), IP: "10.85.0.2"},
			{Namespace: "default", Name: "job", Source: "api", Phase: "Pending", Reason: "ErrImagePull", Total: 2, Message: "no such image"},
		},
		Images: []control.Image{
			{File: "app.tar", State: "imported", Names: []string{"reg.example/app:1", "reg.example/app:2"}},
			{File: "new.tar", State: "waiting"},
		},
		Problems: []health.Problem{{
			File: "web.yaml", Line: 7, Object: health.Pod("default", "web"), Field: "spec.containers[0].imag",
			Message: "unknown field", Hint: `did you mean "image"?`, Since: now.Add(-5 * time.Minute),
		}},
	}
}

func TestPrintReport(t *testing.T) {
	t.Setenv("COLUMNS", "")
	for name, test := range map[string]struct {
		format cli.Format
		edit   func(*control.Report)
		want   string
	}{
		"table": {want: `
Node edge-1 is ready: process 4711, up 60m.

Problems:
  web.yaml:7: Pod default/web: spec.containers[0].imag: unknown field
      did you mean "image"?
      since 5m

NAMESPACE   POD          SOURCE   READY   STATUS         RESTARTS   AGE
default     web-edge-1   file     1/1     Running        0          60s
default     job          api      0/2     ErrImagePull   0          -

IMAGE ARCHIVE   STATE     IMAGES
new.tar         waiting   -
`},
		"not running": {edit: func(r *control.Report) { *r = control.Report{Node: "edge-1", RootDir: "/srv/node"} }, want: `
Node edge-1 is not running (root directory /srv/node).
`},
		"certificates": {format: cli.Wide, edit: func(r *control.Report) {
			r.Pods, r.Problems, r.Components, r.Sources, r.Images = nil, nil, nil, nil, nil
			r.Certificates = []control.Certificate{
				{Name: "ca", File: "/pki/ca.crt"}, {Name: "admin", File: "/pki/admin.crt", Expires: now.AddDate(1, 0, 0)},
			}
		}, want: `
Node edge-1 is ready: process 4711, up 60m.
Version      
Instance     
Root dir     /var/lib/holdfast
Manifests    
API          
Kubeconfig   

Nothing is wrong.

CERTIFICATE   EXPIRES      FILE
ca            never        /pki/ca.crt
admin         2027-05-01   /pki/admin.crt
`},
		"json": {format: cli.JSON, edit: func(r *control.Report) {
			r.Pods, r.Problems, r.Components, r.Sources, r.Images = nil, nil, nil, nil, nil
		}, want: `
{
  "node": "edge-1",
  "rootDir": "/var/lib/holdfast",
  "id": "",
  "pid": 4711,
  "started": "2026-05-01T11:00:00Z",
  "ready": true,
  "kubeconfig": "",
  "manifestDir": "",
  "parts": null,
  "sources": null,
  "pods": null,
  "images": null,
  "faults": null
}
`},
	} {
		t.Run(name, func(t *testing.T) {
			r := report()
			if test.edit != nil {
				test.edit(r)
			}
			var out strings.Builder
			if err := nodeview.PrintReport(&out, r, test.format, now); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff("\n"+out.String(), test.want); diff != "" {
				t.Errorf("got (-), want (+):\n%s", diff)
			}
		})
	}
}

func TestControlCharactersAreEscaped(t *testing.T) {
	report := &control.Report{
		Node: "edge-1", PID: 1, Images: []control.Image{{File: "a\nb\x1b[2J.tar", State: "wrong"}},
		Problems: []health.Problem{{File: "c\nd \"e\".yaml", Line: 3, Message: "invalid"}},
	}
	var out strings.Builder
	if err := nodeview.PrintReport(&out, report, cli.Table, time.Now()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`a\nb\x1b[2J.tar`, `c\nd "e".yaml:3: invalid`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out.String())
		}
	}
}

func TestReportFitsTheTerminal(t *testing.T) {
	t.Setenv("COLUMNS", "50")
	const message = "container web exited with code 3 (restarts: 4) (2 pods)"
	r := &control.Report{
		Node: "edge-1", PID: 1, Ready: true, Started: now.Add(-time.Hour),
		Workloads: []control.Workload{{Kind: "Deployment", Namespace: "default", Name: "web-with-a-long-name", Desired: 2, State: control.WorkloadFailing, Message: message}},
		Problems: []health.Problem{{
			Code: health.CrashLoop, Object: health.Object{Kind: "Deployment", Namespace: "default", Name: "web"}, Message: message,
			Hint: `to learn more about it, see "holdfast logs web --previous"`,
			Log:  health.Log{Tail: "\x1b[31mstarting\x1b[0m\tnow\a\npanic: " + strings.Repeat("x", 80)},
		}},
	}
	const want = `Node edge-1 is ready: process 1, up 60m.

Problems:
  Deployment default/web: container web exited
    with code 3 (restarts: 4) (2 pods)
      | starting now\a
      | panic: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx…
      to learn more about it, see
      "holdfast logs web --previous"
      CrashLoop

NAMESPACE   WORKLOAD                          REA…
default     deployment/web-with-a-long-name   0/2…
`
	var out strings.Builder
	if err := nodeview.PrintReport(&out, r, cli.Table, now); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestBackupFromTheFuture(t *testing.T) {
	t.Setenv("COLUMNS", "")
	r := report()
	r.Backups = &control.Backups{Repository: "/mnt/usb", Last: now.AddDate(1, 0, 0), Checked: now.Add(-5 * time.Minute)}
	var out strings.Builder
	if err := nodeview.PrintReport(&out, r, cli.Wide, now); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"(in the future)", "last checked 5m ago"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &out)
		}
	}
}
