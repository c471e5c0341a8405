package standalone

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

func TestHostPathsOf(t *testing.T) {
	for name, test := range map[string]struct {
		path     string
		kind     v1.HostPathType
		readOnly bool
		want     int
	}{
		"data":                      {path: "/srv/db", want: 1},
		"beside a system directory": {path: "/library", want: 1},
		"read-only":                 {path: "/srv/db", readOnly: true},
		"the root":                  {path: "/"},
		"a system directory":        {path: "/var/log/"},
		"below a system directory":  {path: "/etc/localtime"},
		"a socket":                  {path: "/srv/socket", kind: v1.HostPathSocket},
	} {
		pod := &v1.Pod{Spec: v1.PodSpec{
			Volumes:    []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: test.path, Type: &test.kind}}}},
			Containers: []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "v", ReadOnly: test.readOnly}}}},
		}}
		if got := hostPathsOf([]*v1.Pod{pod, pod}, new(workloads.Objects).Owners()); len(got) != test.want {
			t.Errorf("%s: got %v, want %d paths", name, got, test.want)
		}
	}
}

func TestClaimPathsOf(t *testing.T) {
	hostPath := v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/srv/a"}}
	local := v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: "/srv/b"}}
	nfs := v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Path: "/export"}}
	for name, test := range map[string]struct {
		source v1.PersistentVolumeSource
		phase  v1.PersistentVolumePhase
		want   []string
	}{
		"hostPath": {hostPath, v1.VolumeBound, []string{"/srv/a"}},
		"local":    {local, v1.VolumeBound, []string{"/srv/b"}},
		"released": {local, v1.VolumeReleased, nil},
		"remote":   {nfs, v1.VolumeBound, nil},
	} {
		volume := v1.PersistentVolume{
			Spec:   v1.PersistentVolumeSpec{PersistentVolumeSource: test.source, ClaimRef: &v1.ObjectReference{Namespace: "a", Name: "data"}},
			Status: v1.PersistentVolumeStatus{Phase: test.phase},
		}
		var got []string
		for _, stored := range claimPathsOf([]v1.PersistentVolume{volume}) {
			got = append(got, stored.path)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
