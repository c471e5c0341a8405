package datastate

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// mounting returns a pod that mounts a subPath of a hostPath volume.
func mounting(volume, subPath string) []manifest.Document {
	spec := v1.PodSpec{
		Volumes:    []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: volume}}}},
		Containers: []v1.Container{{Name: "main", VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: "/data", SubPath: subPath}}}},
	}
	return []manifest.Document{{Object: &v1.Pod{Spec: spec}}}
}

func TestMissingDiskIsLeftToTheKubelet(t *testing.T) {
	films := poddata.HostPath("/mnt/media/films")
	record := presence.Record{Path: "/mnt/media", Point: "/mnt/media"}
	awaited := Gone{Data: films, Disk: &presence.MissingDiskError{Record: record, State: presence.Unmounted, Waits: true}}
	tolerated := Gone{Data: films, Disk: &presence.MissingDiskError{Record: record, State: presence.Unmounted}}
	for name, tc := range map[string]struct {
		gone   Gone
		start  Start
		isHeld bool
	}{
		"the pod waits for its volume":      {awaited, Start{HasPods: true, Workloads: mounting("/mnt/media/", "films")}, false},
		"the workloads are not known yet":   {awaited, Start{HasPods: true}, false},
		"the directory of a claim is gone":  {Gone{Data: poddata.Claim("default", "db")}, Start{HasPods: true}, false},
		"the record is of another volume":   {awaited, Start{HasPods: true, Workloads: mounting("/mnt/media/films", "")}, true},
		"the node does not wait for disks":  {tolerated, Start{HasPods: true}, true},
		"no disk is missing":                {Gone{Data: films}, Start{HasPods: true}, true},
		"a stop has left no pod":            {awaited, Start{}, true},
		"an edit may be meant to move data": {awaited, Start{HasPods: true, MayBeEdited: true}, true},
	} {
		tc.start.Gone = []Gone{tc.gone}
		table := Table{tc.gone.Data: {State: Stopped}}
		if got := len(table.Missing(tc.start)) > 0; got != tc.isHeld {
			t.Errorf("%s: is held: got %t, want %t", name, got, tc.isHeld)
		}
	}
}
