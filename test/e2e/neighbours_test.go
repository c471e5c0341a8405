//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// shellDeployment is a Deployment that runs a script and then sleeps, with a volume at /v.
func shellDeployment(name string, replicas int, script, volume string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: %[3]s, command: [sh, -c, %q], volumeMounts: [{name: v, mountPath: /v}]}]
      volumes: [{name: v, %s}]
`, name, replicas, busyboxImage, script+"; exec sleep 100000", volume)
}

// Whatever one workload does to a small node, another keeps its pod and can be changed, and status names the cause.
func TestBadNeighbours(t *testing.T) {
	testenv.Need(t, "busybox")
	free, err := hoststats.New("/").Free()
	if err != nil {
		t.Fatal(err)
	}
	const podMemory = 500 << 20
	n := newNodeIn(t, filepath.Join(smallDisk(t, 2<<30), "root"))
	n.upWith(fmt.Sprintf(`  maxPods: 6
  volumeStatsAggPeriod: 10s
  kernelMemcgNotification: true
  evictionHard: {nodefs.available: 1200Mi, allocatableMemory.available: "%d"}
`, *free.Memory.AvailableBytes+*free.Memory.WorkingSetBytes-podMemory))
	n.importBusybox()
	n.kubectlIn(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: videos},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`, "apply", "-f", "-")

	const emptyDir = "emptyDir: {}"
	changeWeb := func(version int) {
		n.kubectlIn(shellDeployment("web", 1, fmt.Sprint("busybox fallocate -l 80M /v/cache", version), emptyDir), "apply", "-f", "-")
		n.kubectl("rollout", "status", "deployment/web")
	}
	changeWeb(0)

	for i, test := range []struct {
		name           string
		replicas       int
		script, volume string
		status         []string
	}{
		{"runaway", 1, "while busybox fallocate -l 30M /v/$((i+=1)); do sleep 1; done", emptyDir, []string{"low on resource: ephemeral-storage", "waits until"}},
		{"leak", 1, "busybox fallocate -l 600M /v/heap", "emptyDir: {medium: Memory}", []string{"low on resource: memory", "waits until"}},
		{"many", 200, "true", emptyDir, []string{"pods fill the node"}},
		{"flood", 1, "busybox yes " + strings.Repeat("x", 999) + " | busybox head -n 200000", emptyDir, []string{"logs more than 50"}},
		{
			"recorder", 1, "busybox fallocate -l 800M /v/old; while busybox fallocate -l 200K /v/$((i+=1)); do sleep 1; done",
			"persistentVolumeClaim: {claimName: videos}",
			[]string{"claim default/videos holds", "fills the disk in"},
		},
	} {
		n.kubectlIn(shellDeployment(test.name, test.replicas, test.script, test.volume), "apply", "-f", "-")
		n.eventually("status explains "+test.name, func() error {
			report := n.report()
			return containsAll(fmt.Sprint(slices.Concat(report.Problems, report.Warnings)), test.status...)
		})
		status, _ := n.try("status") // its exit code reports the problems
		t.Log(status)

		changeWeb(i + 1)
		if events := n.kubectl("get", "events", "--field-selector", "reason=Evicted"); strings.Contains(events, "pod/web-") {
			t.Fatalf("%s has cost web its pod:\n%s", test.name, events)
		}
		n.kubectl("delete", "deployment", test.name, "--cascade=foreground")
	}
}
