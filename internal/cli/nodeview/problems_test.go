package nodeview

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func verdictOf(format cli.Format, problems ...health.Problem) string {
	r := &control.Report{Ready: true}
	r.AddProblems(problems...)
	var out strings.Builder
	printVerdict(&out, r, format, 0, time.Now())
	return out.String()
}

func TestOneMistakeIsOneEntry(t *testing.T) {
	problems := []health.Problem{{File: "other.yaml", Message: "another mistake"}}
	for i := range 1000 {
		problems = append(problems, health.Problem{File: fmt.Sprint(i, ".yaml"), Line: i, Object: health.Pod("ns", fmt.Sprint(i)), Message: "unknown field"})
	}
	if got := verdictOf(cli.Table, problems...); strings.Count(got, ".yaml") != 2 || !strings.Contains(got, "999 more places") {
		t.Errorf("got %.500s", got)
	}
	if got := strings.Count(verdictOf(cli.Wide, problems...), ".yaml"); got != len(problems) {
		t.Errorf("the wide format has %d places", got)
	}
}

func TestIncompleteStatusIsNoAllClear(t *testing.T) {
	incomplete := health.Problem{Code: health.StatusIncomplete, Severity: health.Warning}
	for _, problems := range [][]health.Problem{{incomplete}, {incomplete, {Severity: health.Error}}} {
		if got := verdictOf(cli.Table, problems...); strings.Contains(got, "Nothing is wrong") || !strings.Contains(got, "This report is incomplete") {
			t.Errorf("got %s", got)
		}
	}
}

func TestStartingWorkloadIsNoAllClear(t *testing.T) {
	web := control.Workload{Kind: "Deployment", Namespace: "a", Name: "web", Desired: 1, State: control.WorkloadProgressing}
	job, updating := web, web
	job.Kind = "Job"
	updating.Ready = 1
	for want, workloads := range map[string][]control.Workload{
		"No error so far, but Deployment a/web is not ready yet.": {web, job},
		"No error so far, but 2 workloads are not ready yet.":     {web, web},
		"Nothing is wrong.": {job, updating},
	} {
		var out strings.Builder
		printVerdict(&out, &control.Report{Ready: true, Workloads: workloads}, cli.Table, 0, time.Now())
		if got := strings.TrimSpace(out.String()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestApplicationWithoutWorkloadsIsNoAllClear(t *testing.T) {
	web := control.Workload{Kind: "Deployment", Namespace: "a", Name: "web", Desired: 1, Ready: 1}
	edited := control.Application{Name: "web", Pending: true, Workloads: []health.Object{web.Object()}}
	added := control.Application{Name: "db", Pending: true}
	for want, apps := range map[string][]control.Application{
		"No error so far, but application db is not ready yet.":  {edited, added},
		"No error so far, but 2 applications are not ready yet.": {added, added},
		"Nothing is wrong.": {edited, {Name: "settings"}},
	} {
		var out strings.Builder
		printVerdict(&out, &control.Report{Ready: true, Workloads: []control.Workload{web}, Applications: apps}, cli.Table, 0, time.Now())
		if got := strings.TrimSpace(out.String()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTimeline(t *testing.T) {
	now := time.Now()
	r := &control.Report{
		Past: []control.PastProblem{{Problem: health.Problem{Message: "crashed", Since: now.Add(-time.Hour)}}},
		Applications: []control.Application{{Name: "shop", History: []control.Revision{
			{Number: 1, Time: now.AddDate(0, -1, 0)}, {Number: 2, Time: now.Add(-2 * time.Hour)}, {Number: 3, Time: now},
		}}},
	}
	var out strings.Builder
	if err := PrintPast(&out, r, cli.Table, now); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(regexp.MustCompile(`revision \d|crashed`).FindAllString(out.String(), -1)); got != "[revision 3 crashed revision 2]" {
		t.Errorf("got\n%s", &out)
	}
}

func TestEachRollbackIsListed(t *testing.T) {
	for _, code := range []health.Code{health.RolledBack, health.RolloutFailed} {
		var problems []health.Problem
		for i := range 10 {
			problems = append(problems, health.Problem{Code: code, File: fmt.Sprint(i, ".yaml"), Message: "the operator has requested it"})
		}
		if got := verdictOf(cli.Table, problems...); strings.Count(got, ".yaml") != len(problems) {
			t.Errorf("got %s", got)
		}
	}
}

func TestProblemHasOneCode(t *testing.T) {
	p := health.Problem{Code: health.ManifestNotApplied, Reason: "NotApplied", Message: "held", Since: time.Now().Add(time.Hour)}
	if got := verdictOf(cli.Table, p); !strings.HasSuffix(got, " ManifestNotApplied, just now\n") {
		t.Errorf("got %s", got)
	}
}

func TestEachCommandOfARemedyHasALine(t *testing.T) {
	const create = "echo '{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: new}}' | holdfast kubectl create -f -"
	p := health.Problem{
		Message: "held",
		Hint:    `undo the edit; or run "holdfast stop db", "` + create + `", "cp -a $'/a\012b' /c"; or run "holdfast start db --without-data"`,
	}
	want := `
      undo the edit; or run
        holdfast stop db
        ` + create + `
        cp -a $'/a\012b' /c
      or run
        holdfast start db --without-data
`

	for name, write := range map[string]func(io.Writer) error{
		"status in a pipe":     func(w io.Writer) error { printProblem(w, p, cli.Table, 0, time.Now()); return nil },
		"status in a terminal": func(w io.Writer) error { printProblem(w, p, cli.Table, 40, time.Now()); return nil },
		"a rejection in diff": func(w io.Writer) error {
			return PrintDiff(w, manifestdiff.Difference{Problems: []health.Problem{p}}, cli.Table)
		},
		"a warning in diff": func(w io.Writer) error {
			return PrintDiff(w, manifestdiff.Difference{Warnings: []health.Problem{p}}, cli.Table)
		},
	} {
		var out strings.Builder
		if err := write(&out); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: got\n%s\nwant it to contain%s", name, &out, want)
		}
	}
}
