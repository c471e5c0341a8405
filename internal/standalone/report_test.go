package standalone

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestReportPod(t *testing.T) {
	waiting := v1.ContainerStatus{Name: "c", State: v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: "ErrImagePull", Message: "no such image"}}}
	for name, test := range map[string]struct {
		status          v1.PodStatus
		ending          bool
		reason, message string
	}{
		"runs":                    {v1.PodStatus{Phase: v1.PodRunning}, false, "", ""},
		"waits":                   {v1.PodStatus{Phase: v1.PodPending, ContainerStatuses: []v1.ContainerStatus{waiting}}, false, "ErrImagePull", "container c: no such image"},
		"downloads":               {v1.PodStatus{Phase: v1.PodPending}, false, "", "waiting for image app:1"},
		"is being ended":          {v1.PodStatus{Phase: v1.PodRunning}, true, "Terminating", ""},
		"is ended while it waits": {v1.PodStatus{Phase: v1.PodPending, ContainerStatuses: []v1.ContainerStatus{waiting}}, true, "Terminating", ""},
		"has ended":               {v1.PodStatus{Phase: v1.PodFailed, Reason: "Evicted", Message: "no room"}, true, "Evicted", "no room"},
	} {
		t.Run(name, func(t *testing.T) {
			pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{{Image: "app:1"}}}, Status: test.status}
			if got := reportPod(pod, test.ending, control.Downloads{{Image: "app:1"}}); got.Reason != test.reason || got.Message != test.message {
				t.Errorf("got %q, %q; want %q, %q", got.Reason, got.Message, test.reason, test.message)
			}
		})
	}
}

func TestBlocker(t *testing.T) {
	parts := []control.Component{{Name: "containerd", State: control.Running}, {Name: "kubelet", State: control.Starting}}
	for name, test := range map[string]struct {
		report control.Report
		want   string
	}{
		"the node's own fault": {control.Report{Node: "a", Components: parts, Problems: []health.Problem{{Object: health.Pod("default", "x"), Message: "no"}, {Object: health.Node("a"), Message: "no network"}}}, "no network"},
		"a part":               {control.Report{Node: "a", Components: parts, Problems: []health.Problem{{Object: health.Pod("default", "x"), Message: "no"}}}, "kubelet is starting"},
		"nothing known":        {control.Report{Node: "a", Components: parts[:1]}, "all components are running"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := blocker(test.report); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
