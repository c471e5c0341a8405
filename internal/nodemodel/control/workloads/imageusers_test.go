package workloads

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestUsersOfImage(t *testing.T) {
	const repository = "docker.io/library/db"
	pod := func(name, image, running string, phase v1.PodPhase) *v1.Pod {
		return &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
			Spec:       v1.PodSpec{Containers: []v1.Container{{Image: image}}},
			Status:     v1.PodStatus{Phase: phase, ContainerStatuses: []v1.ContainerStatus{{ImageID: running}}},
		}
	}
	objects := &Objects{Pods: []*v1.Pod{
		pod("runs", "db:moved", repository+"@sha256:5", v1.PodRunning),
		pod("waits", "db:6", "", v1.PodPending),
		pod("ended", "db:7", repository+"@sha256:7", v1.PodSucceeded),
	}}
	apps := []control.Application{{Name: "shop", Revision: 3, LastGood: 1, Stopped: true, DesiredImages: []string{"db:8"}, History: []control.Revision{
		{Number: 1, Outcome: "Good", Images: []string{"db:1@sha256:1"}},
		{Number: 2, Outcome: "Good", Images: []string{"db:1@sha256:2"}},
		{Number: 3, Outcome: "Good", Images: []string{"db:3@sha256:3", "db:cron"}},
		{Number: 4, Outcome: "RolledBack", Images: []string{"db:4@sha256:4"}},
	}}}

	for ref, want := range map[string]string{
		repository + "@sha256:1": "shop",
		repository + "@sha256:2": "",
		"sha256:3":               "shop",
		repository + ":cron":     "shop",
		repository + "@sha256:4": "",
		repository + "@sha256:5": "pod/runs",
		repository + ":6":        "pod/waits",
		repository + "@sha256:7": "",
		repository + ":8":        "shop",
	} {
		if got := strings.Join(UsersOfImage([]string{ref, ""}, objects, apps), " "); got != want {
			t.Errorf("%s: got %q, want %q", ref, got, want)
		}
	}

	guard := ImageGuard{Objects: &Objects{}, Applications: apps}
	for tag, isNeeded := range map[string]bool{"1": true, "3": true, "4": false, "8": true} {
		if warning, err := guard.Check(repository + ":" + tag); err != nil || strings.Contains(warning, "application shop") != isNeeded {
			t.Errorf("removal of the tag %s: got %q and %v, want a warning: %t", tag, warning, err, isNeeded)
		}
	}
}
