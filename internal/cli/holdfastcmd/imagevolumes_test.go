package holdfastcmd

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestErasureIsAnnounced(t *testing.T) {
	db, web := health.ParseObject("Deployment default/db"), health.ParseObject("Deployment default/web")
	report := &control.Report{
		Applications: []control.Application{{Name: "blog", Workloads: []health.Object{db, web}}},
		Pods:         []control.Pod{{Namespace: "default", Name: "db-x", Workload: db}},
		Warnings:     []health.Problem{{Code: health.DataInImageVolume, Object: db, Field: "/data"}, {Code: health.LogFlood, Object: web}},
	}
	const warning = "this restart erases the files in /data of Deployment default/db"
	for arg, want := range map[string]bool{"blog": true, "db": true, "db-x": true, "web": false} {
		target, err := objectname.OfReport(report).Resolve(arg, defaultScope())
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		cmd := newRestart(&global{})
		cmd.SetErr(&out)
		// A script has no terminal, and must not be stopped by a question.
		if err := announceErasure(cmd, report, target, false); err != nil || strings.Contains(out.String(), warning) != want {
			t.Errorf("%s: got %q, %v, want a warning: %t", arg, &out, err, want)
		}
	}
}
