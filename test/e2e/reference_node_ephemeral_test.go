//go:build full

package e2e

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
)

// TestEphemeralStorage writes beyond a limit in each way that a pod can, and checks that the pod is
// evicted with a message that names the place. A pod that stays within its limit is not.
func TestEphemeralStorage(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.up()
	n.importBusybox()
	const pod = `apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %[2]s
    imagePullPolicy: Never
    command: [sh, -c, 'fill() { busybox head -c $1 /dev/urandom; }; %[3]s; exec busybox sleep 86400']
    resources: {limits: {ephemeral-storage: 20Mi}}
    volumeMounts: [{name: v, mountPath: /v}, {name: host, mountPath: /host}]
  volumes: [{name: v, emptyDir: {}}, {name: host, hostPath: {path: %[4]s}}]
`
	create := func(name, script string) {
		n.kubectlIn(fmt.Sprintf(pod, name, busyboxImage, script, t.TempDir()), "create", "-f", "-")
	}
	// Each run writes 12Mi to its layer, and the first one crashes. Both layers count as usage, but only the
	// second counts toward the limit.
	create("within", "fill 12582912 >/f; [ -e /v/ran ] || { >/v/ran; exit 1; }; exec 3>/host/f; busybox rm /host/f; fill 31457280 >&3")
	n.eventually("the second run has written to its layer", func() error {
		_, p, err := n.summary("within")
		if err != nil {
			return err
		}
		if c := n.pod("within").Status.ContainerStatuses; len(c) == 0 || c[0].RestartCount == 0 || p.EphemeralStorage == nil {
			return fmt.Errorf("containers %+v", c)
		}
		return near(p.EphemeralStorage.UsedBytes, 24<<20, 25<<20)
	})

	over := map[string]struct{ script, place string }{
		"hosts":            {"fill 31457280 >>/etc/hosts", "/etc/hosts"},
		"hostname":         {"fill 31457280 >>/etc/hostname", "/etc/hostname"},
		"resolv":           {"fill 31457280 >>/etc/resolv.conf", "/etc/resolv.conf"},
		"message":          {"fill 31457280 >/dev/termination-log", "termination messages"},
		"deleted-volume":   {"exec 3>/v/f; busybox rm /v/f; fill 31457280 >&3", "emptyDir v"},
		"deleted-in-layer": {"exec 3>/f; busybox rm /f; fill 31457280 >&3", "the filesystem of container main"},
	}
	for name, test := range over {
		create(name, test.script)
	}
	for name, test := range over {
		n.eventually(name+" is evicted", func() error {
			s := n.pod(name).Status
			return containsAll(s.Reason+": "+s.Message, "Evicted: ", "exceeds the total limit of containers 20Mi. ", "Mi in "+test.place)
		})
	}
	if s := n.pod("within").Status; s.Phase != v1.PodRunning {
		t.Errorf("the pod within its limit is %s: %s", s.Phase, s.Message)
	}
}
