package nodeaccess

import (
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func TestHostPathsOfApplications(t *testing.T) {
	annotated, plain := []hostvolume.Volume{{Path: "/srv", Mode: "live"}}, []hostvolume.Volume{{Path: "/srv"}}
	byChart := []hostvolume.Volume{{Path: "/srv", Mode: "live", ByChart: true}}
	for name, test := range map[string]struct {
		stopped, paused, restricted bool
		declared, inStore, want     []hostvolume.Volume
	}{
		"stopped":                      {stopped: true, declared: annotated, want: annotated},
		"stopped, and undecided":       {stopped: true, declared: plain, want: plain},
		"stopped, and shared":          {stopped: true, declared: annotated, inStore: plain, want: slices.Concat(plain, annotated)},
		"starting":                     {declared: annotated, want: annotated},
		"a Job that has ended":         {declared: plain, want: plain},
		"starting, and shared":         {declared: annotated, inStore: plain, want: slices.Concat(plain, annotated)},
		"paused, and edited by anyone": {paused: true, restricted: true, declared: annotated, inStore: plain, want: slices.Concat(plain, annotated)},
		"a paused chart":               {paused: true, declared: byChart, inStore: plain, want: slices.Concat(plain, byChart)},
		"paused, and edited":           {paused: true, declared: annotated, inStore: plain, want: plain},
	} {
		app := control.Application{Stopped: test.stopped, HostVolumes: test.declared, Workloads: make([]health.Object, 1)}
		if test.paused {
			app.State = appstatus.Paused
		}
		apps := []control.Application{app}
		got := withApplications(coverage.HostUsage{Volumes: test.inStore, IsRestricted: test.restricted}, apps).Volumes
		if complete := areComplete(apps); !slices.Equal(got, test.want) || !complete {
			t.Errorf("%s: got %v and %t, want %v and true", name, got, complete, test.want)
		}
	}
	if areComplete([]control.Application{{Stopped: true}}) {
		t.Error("a stopped application without workloads counts as known")
	}
}

func TestAnnotationOfAChartSurvivesAStart(t *testing.T) {
	byChart := []hostvolume.Volume{{Path: "/srv/chart", Mode: "live", ByChart: true}}
	recorded := append([]hostvolume.Volume{{Path: "/srv/pod", Mode: "live"}}, byChart...)
	for name, test := range map[string]struct {
		app  control.Application
		want []hostvolume.Volume
	}{
		"the chart is not read yet":  {control.Application{Pending: true}, byChart},
		"the annotation was removed": {control.Application{Pending: true, HostVolumes: []hostvolume.Volume{{Path: "/srv/chart"}}}, nil},
		"the volume was removed":     {control.Application{}, nil},
	} {
		if got := ofUnreadCharts(recorded, []control.Application{test.app}); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
