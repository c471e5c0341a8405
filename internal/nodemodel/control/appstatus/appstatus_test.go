package appstatus

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestSummary(t *testing.T) {
	monday := time.Date(2026, 5, 4, 3, 0, 0, 0, time.UTC)
	web, job := health.ParseObject("Deployment a/web"), health.ParseObject("Job a/migrate")
	for name, edit := range map[string]func(r *control.Report, app *control.Application, want *Summary){
		"healthy": func(*control.Report, *control.Application, *Summary) {},
		"host names come first": func(_ *control.Report, app *control.Application, want *Summary) {
			app.Hosts = []string{"shop.example.com"}
			want.Addresses = app.Hosts
		},
		"only a cluster IP": func(r *control.Report, _ *control.Application, want *Summary) {
			r.Services = r.Services[:1]
			want.Addresses = []string{"10.96.0.2:5432"}
		},
		"a host port": func(r *control.Report, _ *control.Application, want *Summary) {
			r.Services = r.Services[:1]
			r.Workloads[0].HostPorts = []string{"127.0.0.1:8081"}
			want.Addresses = r.Workloads[0].HostPorts
		},
		"the host network": func(r *control.Report, _ *control.Application, want *Summary) {
			r.Services = r.Services[:1]
			r.Pods = []control.Pod{{Workload: web, HostNetwork: true, IP: "192.0.2.1"}}
			want.Addresses = []string{"192.0.2.1"}
		},
		"an error of an object in its files": func(r *control.Report, _ *control.Application, want *Summary) {
			r.Problems = []health.Problem{{Object: health.ParseObject("Certificate a/web")}}
			want.State = Degraded
		},
		"a silenced error": func(r *control.Report, _ *control.Application, want *Summary) {
			r.Silenced = []health.Problem{{Object: web}}
			want.State = Degraded
		},
		"static pods": func(r *control.Report, app *control.Application, want *Summary) {
			r.Node = "edge"
			for name, phase := range map[string]string{"ready": "Running", "finished": "Succeeded", "starting": "Pending"} {
				app.StaticPods = append(app.StaticPods, health.Pod("a", name))
				r.Pods = append(r.Pods, control.Pod{Namespace: "a", Name: name + "-edge", Phase: phase, Ready: 1, Total: 1})
			}
			want.Ready++
			want.Desired += 2
		},
		"a static pod that crashes": func(r *control.Report, app *control.Application, want *Summary) {
			r.Node = "edge"
			app.StaticPods = []health.Object{health.Pod("a", "notes")}
			r.Pods = []control.Pod{{Namespace: "a", Name: "notes-edge", Phase: "Running", Total: 1}}
			r.Problems = []health.Problem{{Object: health.Pod("a", "notes-edge")}}
			want.State = Degraded
			want.Desired++
		},
		"errors of others": func(r *control.Report, _ *control.Application, _ *Summary) {
			r.Problems = []health.Problem{{Object: health.ParseObject("Deployment b/web")}, {File: "wiki.yaml"}, {Message: "of the node"}}
		},
		"the oldest backup counts": func(_ *control.Report, app *control.Application, want *Summary) {
			app.Claims, app.HostVolumes = []string{"a/db", "a/cache"}, []hostvolume.Volume{{Path: "/srv/shop/uploads"}, {Path: "/films", Mode: "exclude"}}
			want.Backup = Backup{Oldest: monday}
		},
		"a volume has no backup": func(_ *control.Report, app *control.Application, want *Summary) {
			app.HostVolumes = []hostvolume.Volume{{Path: "/srv/shop"}, {Path: "/srv/shop2"}}
			want.Backup = Backup{Oldest: monday, Incomplete: true}
		},
		"a disk inside a volume has no backup": func(r *control.Report, app *control.Application, want *Summary) {
			app.HostVolumes = []hostvolume.Volume{{Path: "/srv/shop"}}
			r.Backups.Volumes = append(r.Backups.Volumes, control.VolumeBackup{Name: "/srv/shop/disk", Mode: "none"})
			want.Backup = Backup{Oldest: monday, Incomplete: true}
		},
		"the API does not list the claims": func(r *control.Report, app *control.Application, want *Summary) {
			r.Warnings = []health.Problem{{Code: health.StatusIncomplete}}
			r.Backups.Volumes, app.Claims = nil, []string{"a/db"}
			want.Backup = Backup{Incomplete: true, Unknown: true}
		},
		"the node is not ready": func(r *control.Report, app *control.Application, want *Summary) {
			r.Ready = false
			r.Backups.Volumes, app.Claims = nil, []string{"a/db"}
			want.Backup = Backup{Incomplete: true, Unknown: true}
		},
		"an incomplete report has the backup": func(r *control.Report, app *control.Application, want *Summary) {
			r.Warnings = []health.Problem{{Code: health.StatusIncomplete}}
			app.HostVolumes = []hostvolume.Volume{{Path: "/srv/shop"}}
			want.Backup = Backup{Oldest: monday}
		},
		"backups are not scheduled": func(r *control.Report, app *control.Application, want *Summary) {
			r.Warnings = []health.Problem{{Code: health.StatusIncomplete}}
			r.Backups, app.Claims = nil, []string{"a/db"}
			want.Backup = Backup{Incomplete: true}
		},
	} {
		t.Run(name, func(t *testing.T) {
			app := control.Application{
				Name: "shop", State: Good, Files: []string{"shop.yaml"}, Workloads: []health.Object{web, job},
				Services: []health.Object{health.ParseObject("Service a/db"), health.ParseObject("Service a/web")},
			}
			r := &control.Report{
				Ready:   true,
				Sources: []control.Source{{Objects: []control.SourceObject{{Kind: "Certificate", Namespace: "a", Name: "web", Place: "shop.yaml:9"}}}},
				Workloads: []control.Workload{
					{Kind: "Deployment", Namespace: "a", Name: "web", Ready: 3, Desired: 2},
					{Kind: "Deployment", Namespace: "b", Name: "web", Desired: 1},
					{Kind: "Job", Namespace: "a", Name: "migrate", Desired: 1},
				},
				Services: []control.Service{
					{Namespace: "a", Name: "db", Type: "ClusterIP", Addresses: []string{"10.96.0.2:5432"}},
					{Namespace: "a", Name: "web", Type: "LoadBalancer", Addresses: []string{"192.0.2.1:80", "10.96.0.3:80"}},
				},
				Backups: &control.Backups{Volumes: []control.VolumeBackup{
					{Name: "a/db", Last: monday.AddDate(0, 0, 1)}, {Name: "a/cache", Mode: "exclude"}, {Name: "/srv/shop", Last: monday},
				}},
			}
			want := Summary{Name: "shop", State: Good, Workloads: app.Workloads, Ready: 2, Desired: 2, Addresses: []string{"192.0.2.1:80"}}
			edit(r, &app, &want)
			for _, pod := range app.StaticPods {
				want.StaticPods = append(want.StaticPods, health.Pod(pod.Namespace, pod.Name+"-edge"))
			}
			if diff := cmp.Diff(want, Of(r, app).Summary()); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestIgnoredFiles(t *testing.T) {
	r := &control.Report{Sources: []control.Source{{Ignored: []control.IgnoredFile{
		{File: "shop/policy.yaml"}, {File: "shop/README.md"}, {File: "shop2/policy.yaml"}, {File: "renovate.json"}, {File: "apps/blog/Chart.yaml"},
	}}}}
	r.Applications = []control.Application{
		{Name: "shop", Files: []string{"shop/web.yaml", "top.yaml", "apps/shop.yaml"}},
		{Name: "wiki", Files: []string{"apps/wiki.yaml"}},
	}
	got := Of(r, r.Applications[0]).Ignored
	if diff := cmp.Diff([]control.IgnoredFile{{File: "shop/policy.yaml"}}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRollbackBelongsToEditedApplication(t *testing.T) {
	web := health.ParseObject("Deployment a/web")
	user := control.Application{Name: "web", State: Good, Files: []string{"web.yaml"}, Workloads: []health.Object{web}}
	shared := control.Application{Name: "shared", State: RolledBack, Files: []string{"shared.yaml"}}
	for _, p := range []health.Problem{
		{Code: health.RolledBack, Object: web, File: "shared.yaml"},
		{Code: health.RolledBack, Object: control.ApplicationObject("shared")},
	} {
		r := &control.Report{Applications: []control.Application{user, shared}, Problems: []health.Problem{p}}
		if got := Of(r, user).Summary().State; got != Good {
			t.Errorf("%s: web is %s, want Good", p.Object, got)
		}
		if got := Of(r, shared).Problems; len(got) != 1 {
			t.Errorf("%s: shared has the problems %v, want the rollback", p.Object, got)
		}
	}
}
