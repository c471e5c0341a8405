package nodeview_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestManyApplicationsAreCounted(t *testing.T) {
	t.Setenv("COLUMNS", "")
	const screen = 24
	report := &control.Report{PID: 1, Ready: true}
	source := control.Source{Name: "file", State: control.SourceOK}
	var names, unprotected []string
	for i := range 30 {
		name := fmt.Sprintf("app%02d", i)
		names = append(names, name)
		report.Applications = append(report.Applications, control.Application{Name: name, State: "Good", Revision: 1})
		source.Objects = append(source.Objects, control.SourceObject{Kind: "ConfigMap", Name: name})
		source.Ignored = append(source.Ignored, control.IgnoredFile{File: name + ".json", Reason: "no manifest"})

		object := health.Object{Kind: "Deployment", Namespace: "default", Name: fmt.Sprintf("writer%02d", i)}
		unprotected = append(unprotected, object.Name)
		report.Warnings = append(report.Warnings, health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Warning, Object: object, Message: "its directory has no backup"})
	}
	report.Applications[29].State = "Paused"
	source.Objects[29].Kept = true

	for name, test := range map[string]struct {
		print func(io.Writer, cli.Format) error
		want  []string
	}{
		"status": {
			func(w io.Writer, f cli.Format) error { return nodeview.PrintReport(w, report, f, time.Now()) },
			append(unprotected, "app29", "Good: 29 applications"),
		},
		"wait": {
			func(w io.Writer, f cli.Format) error {
				return nodeview.PrintOutcomes(w, report.Applications, nil, nil, f, time.Now())
			},
			[]string{"app29 is Paused at revision 1\nGood: 29 applications"},
		},
		"sources": {
			func(w io.Writer, f cli.Format) error {
				return nodeview.PrintSources(w, []control.Source{source}, nil, f, time.Now())
			},
			[]string{"ConfigMap app29", "30 objects", "and 25 more: no manifest"},
		},
	} {
		var table, wide strings.Builder
		testkit.Must(t, test.print(&table, cli.Table))
		testkit.Must(t, test.print(&wide, cli.Wide))
		if lines := strings.Count(table.String(), "\n"); lines > screen {
			t.Errorf("%s: got %d lines:\n%s", name, lines, &table)
		}
		for _, want := range test.want {
			if !strings.Contains(table.String(), want) {
				t.Errorf("%s: %q is missing:\n%s", name, want, &table)
			}
		}
		for _, want := range names {
			if !strings.Contains(wide.String(), want) {
				t.Errorf("%s: the wide format does not have %s", name, want)
			}
		}
	}
}
