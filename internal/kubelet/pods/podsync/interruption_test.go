package podsync

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/drain"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podstatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// marked is a runtime whose inspections include the marks, as in the kubelet.
type marked struct {
	*cri.Runtime
	dirs *poddir.Dirs
}

func (m marked) Inspect(ctx context.Context, uid types.UID) (*observed.Status, error) {
	status, err := m.Runtime.Inspect(ctx, uid)
	if err != nil {
		return nil, err
	}
	return status, m.dirs.ReadMarks(status)
}

// A testNode is a world with the real status manager, in which the kubelet's process can be replaced. The pod's
// own status stands for the API's.
type testNode struct {
	*world
	marked   marked
	statuses *podstatus.Manager
}

func newTestNode(t *testing.T, pod string) *testNode {
	t.Helper()
	s := &testNode{world: newWorld(t, nil)}
	s.marked = marked{s.runtime, poddir.New(s.root+"/kubelet", "")}
	s.pod = planPod(pod)
	for _, c := range criconfig.Containers(s.pod) {
		c.Image = image
		if c.Name == "hooked" {
			c.Lifecycle = &v1.Lifecycle{PreStop: &v1.LifecycleHandler{Exec: &v1.ExecAction{Command: []string{"quit"}}}}
		}
		s.fake.SetProgram(c.Name, crifake.Program{ExitsCleanly: c.Name != "rude"})
	}
	s.do("kubelet")
	return s
}

func (s *testNode) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *testNode) status() *observed.Status {
	s.t.Helper()
	status, err := s.marked.Inspect(s.t.Context(), s.pod.UID)
	s.must(err)
	return status
}

// do performs one step of a scenario.
func (s *testNode) do(step string) {
	s.t.Helper()
	ctx := s.t.Context()
	switch verb, arg, _ := strings.Cut(step, ":"); verb {
	case "kubelet":
		s.statuses = podstatus.New(podstatus.Config{Log: s.cfg.Log})
		cfg := s.cfg
		cfg.Runtime, cfg.Statuses = s.marked, s.statuses
		s.Syncer = New(cfg)
	case "sync":
		for range 4 {
			_, err := s.SyncPod(ctx, s.pod, nil, s.status())
			s.must(err)
		}
		s.pod.Status, _ = s.statuses.Get(s.pod.UID)
	case "finish":
		s.must(s.fake.Exit(s.newest(arg).ID, 0))
	case "crash":
		s.must(s.fake.Exit(s.newest(arg).ID, 1))
	case "lose": // the runtime's records and the logs
		s.must(s.removeAll(ctx, s.status()))
		s.must(s.cfg.Dirs.RemoveLogs(s.pod.Namespace, s.pod.Name, s.pod.UID))
	case "oom":
		s.must(s.fake.ExitWith(s.newest(arg).ID, crifake.Exit{Reason: reason.OOMKilled}))
	case "resize":
		s.main().Resources.Limits = v1.ResourceList{v1.ResourceMemory: resource.MustParse("1Gi")}
	case "down":
		d := drain.Drainer{Runtime: s.runtime, Mark: s.marked.dirs.MarkInterrupted, StopOrphan: NewStopper(s.runtime, s.marked.dirs)}
		s.must(d.Stop(ctx, func(string) {}))
		s.do("kubelet")
	case "mark": // "down" is killed before its first signal.
		s.must(s.marked.dirs.MarkInterrupted(s.status()))
	case "slow-signal": // "down" is killed while the container saves.
		s.do("mark")
		s.must(s.marked.dirs.MarkSignalled(s.pod.UID, s.newest(arg).ID))
	case "signal": // "down" is killed before it has stopped the sandbox.
		s.do("slow-signal:" + arg)
		s.do("finish:" + arg)
	case "power-cut":
		s.must(s.fake.KillSandbox(s.status().Sandboxes[0].GetId()))
		s.do("kubelet")
	case "replace":
		s.Restart(s.pod.UID)
	case "evict":
		s.statuses.SetKillReason(s.pod.UID, reason.Evicted, "low", true)
		s.must(s.SyncTerminating(ctx, s.pod, s.status(), nil))
	case "publish": // The API gets the exits before the terminal phase.
		s.pod.Status, _ = s.statuses.Get(s.pod.UID)
		s.pod.Status.Phase, s.pod.Status.Reason = v1.PodRunning, ""
	default:
		s.t.Fatalf("unknown step %q", step)
	}
}

// result returns the pod's phase, and the running containers with their restart counts.
func (s *testNode) result() string {
	result := string(s.pod.Status.Phase)
	for _, c := range slices.Concat(s.pod.Status.InitContainerStatuses, s.pod.Status.ContainerStatuses) {
		if c.State.Running != nil {
			result += fmt.Sprintf(" %s/%d", c.Name, c.RestartCount)
		}
	}
	return result
}

func TestInterruption(t *testing.T) {
	runScenarios(t, map[string]scenario{
		"OnFailure":                       {"OnFailure: a", "down", "Running a/1"},
		"Never":                           {"Never: a", "down", "Running a/1"},
		"Never, exit code 143":            {"Never: rude", "down", "Running rude/1"},
		"no backoff":                      {"Always: rude", "crash:rude sync signal:rude", "Running rude/2"},
		"twice":                           {"Never: a", "down sync down", "Running a/2"},
		"the second run succeeds":         {"Never: a", "down sync finish:a", "Succeeded"},
		"the second run fails":            {"Never: a", "down sync crash:a", "Failed"},
		"the second run loses power":      {"Never: a", "down sync power-cut", "Failed"},
		"finished unobserved":             {"Never: a", "finish:a down", "Succeeded"},
		"failed unobserved":               {"Never: a", "crash:a down", "Failed"},
		"one of two has finished":         {"Never: a b", "finish:a down", "Running b/1"},
		"only a sidecar is left":          {"Never: sidecar s a", "finish:a down", "Succeeded"},
		"init container":                  {"Never: init i a", "down", "Pending i/1"},
		"init container, exit code 143":   {"Never: init rude a", "down", "Pending rude/1"},
		"init container, same sandbox":    {"OnFailure: init i a", "signal:i kubelet", "Pending i/1"},
		"between two containers":          {"Never: init i a", "finish:i down sync finish:i", "Running a/0"},
		"after the init container":        {"Never: init i a", "finish:i sync down sync finish:i", "Running a/1"},
		"the stop is killed":              {"Never: a", "signal:a kubelet", "Running a/1"},
		"the sandbox is replaced":         {"OnFailure: init i a", "finish:i sync replace sync finish:i", "Running a/1"},
		"evicted":                         {"Never: a", "evict", "Failed"},
		"evicted, and the kubelet dies":   {"Never: a", "evict kubelet", "Running a/1"},
		"the exit is already in the API":  {"OnFailure: a", "evict publish kubelet", "Failed"},
		"so is that of an init container": {"OnFailure: init i a", "evict publish kubelet", "Failed"},
	})
}

// The node dies in the middle of a stop, and the containers keep running.
func TestAbandonedStop(t *testing.T) {
	runScenarios(t, map[string]scenario{
		"finishes under the next kubelet":  {"Never: hooked", "mark kubelet sync finish:hooked", "Succeeded"},
		"fails under the next kubelet":     {"Never: a", "mark kubelet sync crash:a", "Failed"},
		"finishes before the next kubelet": {"Never: a", "mark finish:a kubelet", "Succeeded"},
		"its hook may have stopped it":     {"Never: hooked", "mark finish:hooked kubelet", "Running hooked/1"},
		"killed before its signal":         {"Never: a", "mark power-cut", "Running a/1"},
		"loses power later":                {"Never: init i a", "mark kubelet sync finish:i power-cut", "Failed"},
		"still saves":                      {"Never: a", "slow-signal:a kubelet sync finish:a", "Running a/1"},
		"still saves after a second stop":  {"Never: a", "slow-signal:a mark kubelet sync finish:a", "Running a/1"},
		"only one of two got its signal":   {"Never: a b", "slow-signal:a kubelet sync finish:a finish:b", "Running a/1"},
		"a later stop completes":           {"Never: a", "mark kubelet sync down", "Running a/1"},
	})
}

func TestRestarts(t *testing.T) {
	runScenarios(t, map[string]scenario{
		"a sidecar's count in a new sandbox": {"Always: sidecar r sidecar s a", "crash:s sync replace", "Running r/1 s/2 a/1"},
		"the count after all is lost":        {"Always: a", "crash:a sync replace sync lose kubelet", "Running a/2"},
		"a backoff holds":                    {"Always: a", "crash:a sync crash:a", "Running"},
		"a resize ends a backoff":            {"Always: a", "crash:a sync crash:a sync resize", "Running a/2"},
		"an OOM kill in an init container":   {"Always: init i a", "oom:i", "Pending i/1"},
		"backoff after a second OOM kill":    {"Always: init i a", "oom:i sync oom:i", "Pending"},
		"an OOM kill fails a Job's pod":      {"OnFailure: init i a", "oom:i", "Failed"},
	})
}

// A scenario is a pod for planPod, the steps after its start, and the result.
type scenario struct{ pod, steps, want string }

func runScenarios(t *testing.T, scenarios map[string]scenario) {
	t.Helper()
	for name, tc := range scenarios {
		t.Run(name, func(t *testing.T) {
			s := newTestNode(t, tc.pod)
			for step := range strings.FieldsSeq("sync " + tc.steps + " sync") {
				s.do(step)
			}
			if got := s.result(); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
