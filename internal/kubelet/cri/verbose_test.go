package cri

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

func TestVerboseLayout(t *testing.T) {
	for name, test := range map[string]struct {
		info string
		want ephemeral.Layout
	}{
		"writable binds": {`{"pid": 7, "runtimeSpec": {"mounts": [
			{"source": "proc", "destination": "/proc", "type": "proc"},
			{"source": "/a", "destination": "/etc/hostname", "type": "bind", "options": ["rbind", "rw"]},
			{"source": "/b", "destination": "/config", "type": "bind", "options": ["rbind", "ro"]},
			{"source": "/c", "destination": "/data", "options": ["bind"]}]}}`, ephemeral.Layout{
			PID: 7, Binds: []ephemeral.Bind{{HostPath: "/a", ContainerPath: "/etc/hostname"}, {HostPath: "/c", ContainerPath: "/data"}},
		}},
		"a field of another type": {`{"image": {"id": 1}, "pid": 7}`, ephemeral.Layout{PID: 7}},
		"not JSON":                {"pid=7", ephemeral.Layout{}},
	} {
		info := parseVerbose(map[string]string{"info": test.info})
		if diff := cmp.Diff(info.layout(), test.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
}
