package podstatus

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// seenAt is like seen, for an observation made some seconds after now.
func seenAt(seconds int, runs string) *observed.Status {
	s := seen(runs)
	s.Time = now.Add(time.Duration(seconds) * time.Second)
	return s
}

// readiness holds the results of readiness probes, by container ID.
type readiness map[string]bool

func (readiness) Startup(string) (healthy, known bool) { return false, false }

func (r readiness) Readiness(id string) (healthy, known bool) {
	healthy, known = r[id]
	return healthy, known
}

// wantSummary checks the phase, the Ready condition and the container states of the pod "u".
func wantSummary(t *testing.T, m *Manager, when, want string) {
	t.Helper()
	s, _ := m.Get("u")
	words := []string{string(s.Phase), fmt.Sprintf("ready=%t", isTrue(&s, v1.PodReady))}
	for _, c := range s.ContainerStatuses {
		state := "waiting"
		switch {
		case c.State.Running != nil:
			state = "running"
		case c.State.Terminated != nil:
			state = "terminated"
		}
		words = append(words, c.Name+":"+state)
	}
	if got := strings.Join(words, " "); got != want {
		t.Errorf("%s: got %q, want %q", when, got, want)
	}
}

func TestRefreshPublishesProbeResults(t *testing.T) {
	results := readiness{"a-0": true}
	m := New(Config{Log: slog.New(slog.DiscardHandler), Probes: results})
	p := pod(v1.RestartPolicyAlways, "a")
	p.Spec.Containers[0].ReadinessProbe = &v1.Probe{}
	status := seenAt(0, "a:running")
	m.Report(p, status, nil)
	wantSummary(t, m, "at first", "Running ready=true a:running")

	results["a-0"] = false
	m.Refresh(p.UID, status)
	wantSummary(t, m, "after a failed probe", "Running ready=false a:running")
}

func TestRefreshPublishesExits(t *testing.T) {
	m := New(Config{Log: slog.New(slog.DiscardHandler)})
	p := pod(v1.RestartPolicyNever, "a")
	first := seenAt(0, "a:running")
	m.Report(p, first, nil)

	m.Refresh(p.UID, seenAt(2, "a:0"))
	wantSummary(t, m, "after the exit", "Running ready=false a:terminated")
	m.Refresh(p.UID, seenAt(1, "a:running"))
	wantSummary(t, m, "after an older observation", "Running ready=false a:terminated")
	m.Report(p, first, nil)
	wantSummary(t, m, "after the worker's long step", "Running ready=false a:terminated")
	m.Report(p, seenAt(2, "a:0"), nil)
	wantSummary(t, m, "after the worker's next step", "Succeeded ready=false a:terminated")
}

// The API rejects a status in which a container leaves a final exit, and so every later one.
func TestExitBeforeRestartIsNotPublished(t *testing.T) {
	for name, tc := range map[string]struct {
		policy      v1.RestartPolicy
		image, exit string
	}{
		"a new image":                   {v1.RestartPolicyNever, "new", "a:143"},
		"a new image, a graceful exit":  {v1.RestartPolicyOnFailure, "new", "a:0"},
		"a failed probe, a new sandbox": {v1.RestartPolicyOnFailure, "img:a", "a:0"},
	} {
		t.Run(name, func(t *testing.T) {
			m := New(Config{Log: slog.New(slog.DiscardHandler)})
			p := pod(tc.policy, "a b")
			p.Spec.Containers[0].Image = tc.image
			m.Report(p, seenAt(0, "a:running b:running"), nil)

			m.Refresh(p.UID, seenAt(1, tc.exit+" b:running"))
			wantSummary(t, m, "while the worker is busy", "Running ready=false a:running b:running")
			m.ReportInterim(p, seenAt(2, tc.exit+" b:running"), nil)
			wantSummary(t, m, "in the middle of its sync", "Running ready=false a:running b:running")
			m.Report(p, seenAt(3, tc.exit+" b:running"), nil)
			wantSummary(t, m, "if it has not restarted the container", "Running ready=false a:terminated b:running")
		})
	}
}

// A container counts as running only once its postStart hook has completed.
func TestRefreshWaitsForPostStart(t *testing.T) {
	m := New(Config{Log: slog.New(slog.DiscardHandler)})
	p := pod(v1.RestartPolicyAlways, "a b")
	p.Spec.Containers[1].Lifecycle = &v1.Lifecycle{PostStart: &v1.LifecycleHandler{}}
	m.Report(p, seenAt(0, "-"), nil)

	m.Refresh(p.UID, seenAt(1, "a:running b:running"))
	wantSummary(t, m, "during the hook", "Pending ready=false a:running b:waiting")
	m.Report(p, seenAt(1, "a:running b:running"), nil)
	m.Refresh(p.UID, seenAt(2, "a:running b:running"))
	wantSummary(t, m, "after the hook", "Running ready=true a:running b:running")
}

func TestLostSandbox(t *testing.T) {
	for _, test := range []struct {
		name   string
		policy v1.RestartPolicy
		runs   string
		want   string
	}{
		{"after the init containers", v1.RestartPolicyNever, "dead i:0", "Failed SandboxLost"},
		{"between two containers", v1.RestartPolicyNever, "dead i:0 a:0", "Failed SandboxLost"},
		{"before any container", v1.RestartPolicyNever, "dead", "Pending "},
		{"after all containers", v1.RestartPolicyNever, "dead i:0 a:0 b:0", "Succeeded "},
		{"not lost", v1.RestartPolicyNever, "i:0", "Pending "},
		{"the pod may restart", v1.RestartPolicyOnFailure, "dead i:0", "Pending "},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := Compute(Input{Pod: pod(test.policy, "a b", withInit("i")), Observed: seen(test.runs), Now: now})
			if got := string(s.Phase) + " " + s.Reason; got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// The phase of a mirror pod does not terminate its static pod.
func TestTerminalMirrorIsIgnored(t *testing.T) {
	for _, phase := range []v1.PodPhase{v1.PodFailed, v1.PodSucceeded} {
		m := New(Config{Log: slog.New(slog.DiscardHandler)})
		p := pod(v1.RestartPolicyAlways, "a", static)
		mirror := p.DeepCopy()
		mirror.UID, mirror.Status.Phase = "mirror", phase
		m.ObserveMirror(p, mirror)
		m.Report(p, seen("a:running"), nil)
		wantSummary(t, m, "with a mirror in phase "+string(phase), "Running ready=true a:running")
	}
}

// Upstream's node suite expects this of a restarted kubelet, whichever source reports first.
func TestMirrorDoesNotVouchForInitContainer(t *testing.T) {
	for _, mirrorFirst := range []bool{true, false} {
		p := pod(v1.RestartPolicyAlways, "a", static, withInit("i"))
		mirror := p.DeepCopy()
		mirror.UID = "mirror"
		mirror.Status = Compute(Input{Pod: p, Observed: seen("i:0 a:running"), Runtime: "containerd", Now: now})
		m := New(Config{Log: slog.New(slog.DiscardHandler)})
		if mirrorFirst {
			m.ObserveMirror(p, mirror)
		}
		m.Report(p, seen("a:running"), nil)
		m.ObserveMirror(p, mirror)

		s, _ := m.Get(p.UID)
		if exit := s.InitContainerStatuses[0].State.Terminated; exit == nil || exit.Message != lostInit {
			t.Errorf("mirror first: %t: the init container's exit is %v", mirrorFirst, exit)
		}
	}
}
