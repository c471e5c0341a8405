package diagnosis

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

func TestPod(t *testing.T) {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	warning := func(why, message string, age time.Duration) Evidence {
		return Evidence{Warnings: NewWarnings([]*v1.Event{{
			ObjectMeta:     metav1.ObjectMeta{Namespace: "ns"},
			InvolvedObject: v1.ObjectReference{Kind: "Pod", Namespace: "ns", Name: "web", UID: "1"},
			Reason:         why, Message: message, LastTimestamp: metav1.NewTime(now.Add(-age)),
		}})}
	}
	recorded := func(by journal.Ender, cause string) Evidence {
		return Evidence{HasJournal: true, Exits: []journal.Exit{{ContainerID: "a", EndedBy: by, Cause: cause}}}
	}
	const (
		creating = "containerStatuses: [{name: c, state: {waiting: {reason: ContainerCreating}}}]"
		running  = "containerStatuses: [{name: c, state: {running: {}}}]"
		killed   = "containerStatuses: [{name: c, state: {terminated: {exitCode: 137, containerID: 'containerd://a'}}}]"
		oom      = "containerStatuses: [{name: c, state: {terminated: {exitCode: 137, reason: OOMKilled, containerID: 'containerd://a'}}}]"
	)

	for name, tc := range map[string]struct {
		status   string
		evidence Evidence
		kind     Kind
		cause    string
	}{
		"unschedulable": {
			"conditions: [{type: PodScheduled, status: 'False', reason: Unschedulable, message: too large}]",
			Evidence{},
			Unschedulable, "a pod cannot be scheduled: too large",
		},
		"readiness gate":       {"conditions: [{type: Ready, status: 'False', message: gate is closed}]", Evidence{}, None, "gate is closed"},
		"creating":             {creating, Evidence{}, None, "a pod is still starting"},
		"mount fails":          {creating, warning("FailedMount", "no Secret", 0), CannotStart, "a pod cannot start: no Secret"},
		"mount failed earlier": {creating, warning("FailedMount", "no Secret", time.Hour), None, "a pod is still starting"},
		"unready":              {running, Evidence{}, None, "container c runs, but is not ready"},
		"probe fails":          {running, warning("Unhealthy", "Readiness probe failed: secret", 0), None, "the readiness probe fails"},
		"killed":               {killed, recorded(journal.Signal, "exited with code 137 (SIGKILL)"), Crashed, "container c exited with code 137"},
		"killed for a probe":   {killed, recorded(journal.StartupProbe, "was killed for it"), Crashed, "container c was killed for it"},
		"probe in a cluster":   {killed, warning("Unhealthy", "Liveness probe failed", 0), Crashed, "container c was killed because its liveness probe failed"},
		"out of memory":        {oom, Evidence{}, Crashed, "container c ran out of memory"},
		"outdated reason":      {oom, recorded(journal.Itself, "exited with code 137"), Crashed, "container c exited with code 137"},
	} {
		pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web", UID: "1"}}
		if err := yaml.UnmarshalStrict([]byte(tc.status), &pod.Status); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := tc.evidence.Pod(pod, now.Add(-time.Minute)); got.Kind != tc.kind || got.Cause != tc.cause {
			t.Errorf("%s: got %d, %q, want %d, %q", name, got.Kind, got.Cause, tc.kind, tc.cause)
		}
	}
}
