package dashboard

import (
	"regexp"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

var (
	firstChart = regexp.MustCompile(`(?s)<figure.*?</figure>`)
	markCause  = regexp.MustCompile(`<path class="mark"[^>]*><title>.*?: (.*?)</title>`)
)

// wantMarks checks the causes of the marks on a page's first chart.
func (s site) wantMarks(t *testing.T, path string, want ...string) {
	t.Helper()
	var got []string
	for _, match := range markCause.FindAllStringSubmatch(firstChart.FindString(s.markup(t, path)), -1) {
		got = append(got, match[1])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("/%s (-want +got):\n%s", path, diff)
	}
}

func TestChartsMarkEachShortageOnce(t *testing.T) {
	t.Parallel()
	ago := func(minutes int) time.Time { return time.Now().Add(time.Duration(-minutes) * time.Minute) }
	app := health.ParseObject("StatefulSet team-000/app-00000")
	exits := func(endedBy, message string, runs ...control.Run) control.PastProblem {
		p := health.Problem{Code: health.ContainerCrashed, Severity: health.Warning, Object: app, Message: message, Since: runs[0].Ended}
		return control.PastProblem{Problem: p, Exit: &control.Exit{Container: "main", EndedBy: endedBy, Runs: runs}}
	}
	api := clustersim.Generate(1, 3)
	api.Set(v1alpha1.WorkloadUsages, v1alpha1.List[v1alpha1.WorkloadUsage]{}) // as if no run lasted long enough to be measured
	setReport(api, control.Report{
		Problems: []health.Problem{
			{Code: health.OutOfMemory, Object: app, Pod: "app-00000", Message: "the first kill again", Since: ago(30).Add(time.Second)},
			{Code: health.CrashLoop, Object: app, Pod: "app-00002", Message: "exits", Since: ago(9)},
			{Code: health.RolledBack, Object: app, Message: "rolled back", Since: ago(8)},
		},
		Warnings: []health.Problem{
			{Code: health.OutOfMemory, Severity: health.Warning, Object: app, Pod: "app-00001", Message: "a child was killed", Since: ago(5)},
			{Code: health.NodeDiskFilling, Severity: health.Warning, Object: health.Node("node-0000"), Message: "a forecast", Since: ago(4)},
		},
		Past: []control.PastProblem{
			exits("kernel", "a series of kills", control.Run{Pod: "app-00000", Ended: ago(30)}, control.Run{Pod: "app-00001", Ended: ago(25)}, control.Run{Pod: "app-00000", Ended: ago(20)}),
			exits("kernel", "before the chart begins", control.Run{Pod: "app-00000", Ended: ago(90)}),
			exits("itself", "exited with code 1", control.Run{Pod: "app-00002", Ended: ago(9)}),
			{Problem: health.Problem{Code: health.ResourcePressure, Object: health.Node("node-0000"), Message: "pressure", Since: ago(40)}},
		},
	})
	s := start(t, api)
	const killed = "container main ran out of memory"
	s.wantMarks(t, "pods/team-000/app-00000", killed, killed)
	s.wantMarks(t, "pods/team-000/app-00001", "a child was killed", killed)
	s.wantMarks(t, "pods/team-000/app-00002")
	s.wantMarks(t, "workloads/team-000/statefulset/app-00000", "a child was killed", killed, killed, killed)
	s.wantMarks(t, "", "pressure")
	s.shows(t, "pods/team-000/app-00000", "Memory", "shortage, ", ": "+killed)
	s.shows(t, "pods/team-000/app-00002", "History", "exited with code 1")
	s.hides(t, "pods/team-000/app-00000", "exited with code 1")
}

func TestClusterMarksOnlyOOMKills(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(2, 1)
	ended := time.Now().Add(-30 * time.Minute).UTC().Format(time.RFC3339)
	api.Set("pods", decode[v1.PodList](t, `items:
- metadata: {namespace: team-000, name: app-00000}
  spec: {containers: [{name: crash}, {name: hog}]}
  status:
    containerStatuses:
    - {name: hog, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, exitCode: 137, finishedAt: "`+ended+`"}}}
    - {name: crash, state: {running: {}}, lastState: {terminated: {exitCode: 1, finishedAt: "`+ended+`"}}}`))
	start(t, api).wantMarks(t, "pods/team-000/app-00000", "container hog ran out of memory")
}
