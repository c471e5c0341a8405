package nodeaccess

import (
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestHostPathsOfApplications(t *testing.T) {
	annotated, plain := []hostvolume.Volume{{Path: "/srv", Mode: "live"}}, []hostvolume.Volume{{Path: "/srv"}}
	for name, test := range map[string]struct {
		stopped                 bool
		declared, inStore, want []hostvolume.Volume
	}{
		"stopped":                {stopped: true, declared: annotated, want: annotated},
		"stopped, and undecided": {stopped: true, declared: plain, want: plain},
		"stopped, and shared":    {stopped: true, declared: annotated, inStore: plain, want: slices.Concat(plain, annotated)},
		"starting":               {declared: annotated, want: annotated},
		"a Job that has ended":   {declared: plain},
		"paused, and edited":     {declared: annotated, inStore: plain, want: plain},
	} {
		app := control.Application{Stopped: test.stopped, HostVolumes: test.declared, Workloads: make([]health.Object, 1)}
		if got, complete := withApplications(test.inStore, []control.Application{app}); !slices.Equal(got, test.want) || !complete {
			t.Errorf("%s: got %v and %t, want %v and true", name, got, complete, test.want)
		}
	}
	if _, complete := withApplications(nil, []control.Application{{Stopped: true}}); complete {
		t.Error("a stopped application without workloads counts as known")
	}
}
