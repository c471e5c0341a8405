package standalone

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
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
