package criconfig

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

func TestDefaultSysctls(t *testing.T) {
	const net, ipc, uts, user = "net.core.somaxconn", "kernel.shmmax", "kernel.domainname", "user.max_user_namespaces"
	n := &Node{DefaultSysctls: map[string]string{"net/core/somaxconn": "1", ipc: "2", uts: "3", user: "4"}}
	for name, test := range map[string]struct {
		spec v1.PodSpec
		want map[string]string
	}{
		"plain":          {v1.PodSpec{}, map[string]string{net: "1", ipc: "2", uts: "3"}},
		"host's network": {v1.PodSpec{HostNetwork: true}, map[string]string{ipc: "2"}},
		"host's IPC":     {v1.PodSpec{HostIPC: true}, map[string]string{net: "1", uts: "3"}},
		"own users":      {v1.PodSpec{HostUsers: new(false)}, map[string]string{net: "1", ipc: "2", uts: "3", user: "4"}},
		"overridden": {
			v1.PodSpec{SecurityContext: &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: net, Value: "9"}}}},
			map[string]string{net: "9", ipc: "2", uts: "3"},
		},
	} {
		if diff := cmp.Diff(n.sysctls(&v1.Pod{Spec: test.spec}), test.want); diff != "" {
			t.Errorf("%s: got -, want +:\n%s", name, diff)
		}
	}
}
