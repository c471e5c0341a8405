package podsync

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestRelabel(t *testing.T) {
	w := newWorld(t, nil)
	w.paths, w.relabel = map[string]string{"claim": "/volumes/claim", "host": "/srv"}, "claim"
	w.main().VolumeMounts = []v1.VolumeMount{{Name: "claim", MountPath: "/claim"}, {Name: "host", MountPath: "/host"}}
	w.mustSync()
	mounts := w.fake.Config(w.newest("main").ID).GetMounts()
	if !mounts[0].GetSelinuxRelabel() || mounts[1].GetSelinuxRelabel() {
		t.Errorf("got %v, want only the claim relabeled", mounts[:2])
	}
}
