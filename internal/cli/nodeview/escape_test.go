package nodeview_test

import (
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// colored returns a T in which every string, at any depth, holds an escape sequence.
func colored[T any]() T {
	var fill func(v reflect.Value)
	fill = func(v reflect.Value) {
		switch {
		case !v.CanSet():
		case v.Kind() == reflect.String:
			v.SetString("\x1b[31mred")
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0))
		case v.Kind() == reflect.Struct:
			for _, field := range v.Fields() {
				fill(field)
			}
		}
	}
	var out T
	fill(reflect.ValueOf(&out).Elem())
	return out
}

func TestNoFieldReachesTheTerminalRaw(t *testing.T) {
	for name, write := range map[string]func(io.Writer) error{
		"status": func(w io.Writer) error {
			return nodeview.PrintReport(w, new(colored[control.Report]()), cli.Wide, time.Now())
		},
		"sources": func(w io.Writer) error {
			return nodeview.PrintSources(w, colored[[]control.Source](), colored[[]control.Application](), cli.Wide, time.Now())
		},
		"status APP": func(w io.Writer) error {
			return nodeview.PrintApplication(w, colored[appstatus.Details](), cli.Wide, time.Now())
		},
		"wait": func(w io.Writer) error {
			return nodeview.PrintOutcomes(w, colored[[]control.Application](), colored[[]control.Workload](), colored[[]health.Problem](), cli.Wide, time.Now())
		},
		"history": func(w io.Writer) error {
			return nodeview.PrintHistory(w, colored[control.Application](), cli.Wide, time.Now())
		},
		"update": func(w io.Writer) error { return nodeview.PrintUpdates(w, colored[[]nodeview.Update](), cli.Wide) },
		"check":  func(w io.Writer) error { return nodeview.PrintCheck(w, colored[control.Check](), cli.Wide) },
		"diff":   func(w io.Writer) error { return nodeview.PrintDiff(w, colored[manifestdiff.Difference](), cli.Wide) },
		"doctor": func(w io.Writer) error { return nodeview.PrintFindings(w, colored[[]doctor.Finding](), cli.Wide) },
	} {
		var out strings.Builder
		if err := write(&out); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); strings.Contains(got, "\x1b") || !strings.Contains(got, `\x1b[31mred`) {
			t.Errorf("%s printed %q, want the sequence escaped", name, got)
		}
	}
}
