package backup

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

func TestRecordedAnnotationStillApplies(t *testing.T) {
	paths, unannotated := []string{"/srv/"}, []storefile.HostPath{{Path: "/srv"}}
	for name, test := range map[string]struct {
		app     control.Application
		inStore []storefile.HostPath
		want    bool
	}{
		"stopped":                 {control.Application{Stopped: true, HostPaths: paths}, nil, true},
		"stopped, and shared":     {control.Application{Stopped: true, HostPaths: paths}, unannotated, true},
		"stopped, and not loaded": {control.Application{Stopped: true}, nil, true},
		"starting":                {control.Application{HostPaths: paths}, nil, true},
		"the annotation is gone":  {control.Application{HostPaths: paths}, unannotated, false},
		"the volume is gone":      {control.Application{}, nil, false},
		"another one is stopped":  {control.Application{Stopped: true, Workloads: make([]health.Object, 1)}, nil, false},
	} {
		if got := stillApplies("/srv", test.inStore, []control.Application{test.app}); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
