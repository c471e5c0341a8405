//go:build guest

package guest_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/guest/wire"
)

// sized is a pod with an emptyDir of 16 MiB. %[1]s is its name, %[2]v its hostUsers, %[3]q its
// priority class.
const sized = `apiVersion: v1
kind: Pod
metadata:
  name: %[1]s
spec:
  hostUsers: %[2]v
  priorityClassName: %[3]q
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: holdfast.local/demo:latest
      args: [serve]
      volumeMounts: [{name: v, mountPath: /v}]
  volumes:
    - {name: v, emptyDir: {sizeLimit: 16Mi}}
`

// TestNodeWithQuota runs a node on a disk with project quota: emptyDirs are measured without a
// directory walk, their size limit is enforced, and a pod that exceeds it is evicted. The write
// limit is tested in a critical copy of the pod, because critical pods are not evicted, while
// others may be at any byte past their limit.
func TestNodeWithQuota(t *testing.T) {
	n := newNode(t, wire.Disk{MiB: 4096, FS: "ext4", Options: "prjquota", MkfsArgs: []string{"-O", "quota,project", "-E", "quotatype=prjquota"}})
	pods := []struct {
		name      string
		hostUsers bool
		writing   string // the outcome of writing 32 MiB
		volume    string
	}{
		{name: "own", writing: "disk quota exceeded"},
		{name: "shared", hostUsers: true, writing: "all of it"},
	}
	for _, p := range pods {
		n.write(p.name+".yaml", fmt.Sprintf(sized, p.name, p.hostUsers, ""))
		n.write(p.name+"-twin.yaml", fmt.Sprintf(sized, p.name+"-twin", p.hostUsers, "system-node-critical"))
	}
	n.up()
	for i, p := range pods {
		name := p.name + "-edge-1"
		volume := fmt.Sprintf("/var/lib/holdfast/kubelet/pods/%s/volumes/kubernetes.io~empty-dir/v", n.running(name, "").Annotations["kubernetes.io/config.hash"])
		size := sh(t, n.m, "stat -f -c '%b %S' "+volume+" | awk '{ print $1 * $2 }'")
		if isSized := size == "16777216\n"; isSized == p.hostUsers {
			t.Errorf("%s: statfs says %s bytes", name, size)
		}
		n.eventually(name+" is measured by quota", []string{"holdfast", "kubectl", "get", "--raw", "/api/v1/nodes/edge-1/proxy/metrics"}, func(metrics string) bool {
			return strings.Contains(metrics, fmt.Sprintf(`holdfast_volume_used_bytes{method="quota",namespace="default",pod=%q,source="emptyDir",volume="v"}`, name))
		})
		pods[i].volume = volume
	}
	for _, p := range pods {
		twin := p.name + "-twin-edge-1"
		n.running(twin, "")
		if out := sh(t, n.m, "holdfast kubectl exec "+twin+" -- /demo burn disk /v/file 32Mi 2>&1 && echo all of it || true"); !strings.Contains(out, p.writing) {
			t.Errorf("%s writes 32 MiB: got %q, want %q", twin, out, p.writing)
		}
		sh(t, n.m, "holdfast kubectl exec "+p.name+"-edge-1 -- /demo burn disk /v/file 20Mi || true") // the pod may be evicted before the command returns
	}
	for _, p := range pods {
		name := p.name + "-edge-1"
		n.eventually(name+" is evicted", []string{"holdfast", "kubectl", "get", "pod", name, "-o", "json"}, func(stdout string) bool {
			var pod v1.Pod
			return json.Unmarshal([]byte(stdout), &pod) == nil && pod.Status.Reason == "Evicted" && pod.Status.Message == `Usage of EmptyDir volume "v" exceeds the limit "16Mi". `
		})
		n.eventually("the volume of "+name+" is gone", []string{"sh", "-ec", "test ! -e " + p.volume + " && echo gone"}, func(stdout string) bool { return stdout == "gone\n" })
	}
}
