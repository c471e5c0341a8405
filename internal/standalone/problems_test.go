package standalone

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

func TestWithCurrentStatus(t *testing.T) {
	for name, test := range map[string]struct {
		source      string
		phase       v1.PodPhase
		terminating bool
		want        bool
	}{
		"a static pod runs":       {staticpod.SourceFile, v1.PodRunning, false, true},
		"a static pod terminates": {staticpod.SourceFile, v1.PodRunning, true, false},
		"a static pod has failed": {staticpod.SourceFile, v1.PodFailed, true, true},
		"an API pod terminates":   {staticpod.SourceAPI, v1.PodRunning, true, true},
	} {
		pod := &v1.Pod{Status: v1.PodStatus{Phase: test.phase}}
		pod.Annotations = map[string]string{staticpod.SourceAnnotation: test.source}
		current := withCurrentStatus([]*v1.Pod{pod}, func(types.UID) bool { return test.terminating })
		if got := len(current) == 1; got != test.want {
			t.Errorf("%s: evaluated is %v, want %v", name, got, test.want)
		}
	}
}

func TestWarningsOfFindings(t *testing.T) {
	for level, isReported := range map[doctor.Level]bool{doctor.OK: false, doctor.Note: false, doctor.Warning: true, doctor.Error: true} {
		t.Run(string(level), func(t *testing.T) {
			finding := doctor.Finding{ID: "swap", Level: level, Found: "swap is on", Why: "it is slow", Remedy: "swapoff -a"}
			warnings := warningsOfFindings([]doctor.Finding{finding})
			if !isReported {
				expectCodes(t, warnings)
				return
			}
			expectCodes(t, warnings, health.HostUnfit)
			// A silence selects the finding by its field.
			if w := warnings[0]; w.IsError() || w.Field != finding.ID || w.Hint != finding.Remedy {
				t.Errorf("got %+v, want a warning with the finding's ID and remedy", w)
			}
		})
	}
}

func TestRebootProblems(t *testing.T) {
	for name, test := range map[string]struct {
		unplanned bool
		uptime    time.Duration
		want      []health.Code
	}{
		"after an orderly stop":     {},
		"just after a power cut":    {unplanned: true, want: []health.Code{health.UnplannedReboot}},
		"an hour after a power cut": {unplanned: true, uptime: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			e := &environment{afterUnplannedReboot: test.unplanned, started: time.Now().Add(-test.uptime)}
			expectCodes(t, e.rebootProblems(), test.want...)
		})
	}
}

func TestRuntimeProblemEndsWithItsCause(t *testing.T) {
	e := testEnvironment(t)
	e.reportRuntime("does not respond")
	r := e.baseReport()
	expectCodes(t, r.Problems, health.RuntimeDown)
	if got, want := blocker(r), "containerd: does not respond"; got != want {
		t.Errorf("the node is blocked by %q, want %q", got, want)
	}

	e.reportRuntime("")
	r = e.baseReport()
	expectCodes(t, r.Problems)
	if state := r.Components[0].State; state != control.Running {
		t.Errorf("containerd is %s, want %s", state, control.Running)
	}
}

func TestLogOfFailedRolloutIsNotPublished(t *testing.T) {
	s := &sources{env: testEnvironment(t)}
	const lines = "password=secret"
	s.setRolloutProblems("rollouts", []health.Problem{{Code: health.CrashLoop, Object: health.Pod("a", "web"), Log: health.Log{Tail: lines}}})

	published := s.env.status.Problems()
	expectCodes(t, published, health.CrashLoop)
	if tail := published[0].Log.Tail; tail != "" {
		t.Errorf("the status registry has the log lines %q", tail)
	}
	if tail, _ := s.failedLogs.tail(published[0]); tail != lines {
		t.Errorf("the control socket gets the log lines %q, want %q", tail, lines)
	}

	s.setRolloutProblems("rollouts", nil)
	if _, found := s.failedLogs.tail(published[0]); found {
		t.Error("the log lines outlive their problem")
	}
}

func TestSummarize(t *testing.T) {
	starting := control.Report{Components: []control.Component{{Name: "api", State: control.Starting}}}
	ready := control.Report{Ready: true, Pods: []control.Pod{{Ready: 2, Total: 2}, {Ready: 1, Total: 2}}}
	warning := health.Problem{Severity: health.Warning}
	failure := health.Problem{Severity: health.Error}
	for name, test := range map[string]struct {
		report   control.Report
		problems []health.Problem
		want     string
	}{
		"starting":      {starting, nil, "starting: api is starting"},
		"only warnings": {ready, []health.Problem{warning}, "1 of 2 pods ready"},
		"errors":        {ready, []health.Problem{failure, failure, warning}, "1 of 2 pods ready, 2 problems: see holdfast status"},
	} {
		if got := summarize(test.report, test.problems); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestImagesExcept(t *testing.T) {
	archived := []string{"docker.io/library/app:latest"}
	for image, want := range map[string][]string{
		"app":              nil,
		"app:2":            {"docker.io/library/app:2"},
		"example.com/db:1": {"example.com/db:1"},
		"Not a name":       nil,
	} {
		pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{{Image: image}}}}
		if got := imagesExcept([]*v1.Pod{pod}, archived); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", image, got, want)
		}
	}
}

func TestFindPod(t *testing.T) {
	var pods []*v1.Pod
	for _, name := range []string{"web-n", "web", "db-n"} {
		pods = append(pods, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name}})
	}
	for name, test := range map[string]struct {
		namespace, name string
		want            *v1.Pod
	}{
		"the exact name wins":         {"a", "web", pods[1]},
		"the name in the manifest":    {"a", "db", pods[2]},
		"the full name":               {"a", "db-n", pods[2]},
		"a pod of another namespace":  {"b", "web", nil},
		"the beginning of a pod name": {"a", "d", nil},
	} {
		if got := findPod(pods, test.namespace, test.name, "n"); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
