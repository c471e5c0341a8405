//go:build full

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/faults/faultpoint"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A test that changes a setting, to save time or to provoke a state, does not show that the default works. Each
// such default therefore has a test that leaves it alone. Those that wait for minutes are in the soak tier.
//
//	the memory threshold                   test/guest TestLeaks
//	the thresholds of disks and image GC   TestDefaultDiskThresholds
//	evictionPressureTransitionPeriod       TestDefaultDiskThresholds
//	log rotation, volumeStatsAggPeriod     TestDefaultPeriods
//	git polls, heartbeats, snapshots       TestDefaultPeriods, up to the first snapshot
//	runtimeRequestTimeout                  TestDefaultRuntimeTimeout
//	shutdownTimeout                        TestShutdownStopsPods
//	crashLoopBackOff                       TestKubectl; internal/kubelet/pods/podsync TestRestartsWithBackOff
//	the progress deadline                  internal/apps/rollout TestWorkloadMustAcceptConnectionsAgain
//	backups.schedule                       internal/nodemodel/nodeconfig TestBackupsAreHourlyByDefault
//
// The progress deadline passes only in simulated time, and no test waits for the hour between two backups.

// TestDefaultDiskThresholds fills a disk with the owner's files. The node frees a crashed container's layer and
// an unused image, but loses neither a pod nor a log.
func TestDefaultDiskThresholds(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "busybox", "fallocate")
	const cacheSize = 300 << 20
	disk := smallDisk(t, 2<<30)
	n := newNodeIn(t, filepath.Join(disk, "root"))
	n.up()
	n.importBusybox()
	const unused = "holdfast.local/unused:test"
	n.importImage(ociimage.Image{Refs: []string{unused}, Files: map[string]ociimage.File{"/name": {Mode: 0o644, Content: []byte(unused)}}, Cmd: []string{"/name"}})

	n.write("report.yaml", demoWorkload("Job", "report", "", demoImage, "echo, all done", "", "restartPolicy: Never"))
	n.write("crasher.yaml", staticShell("crasher", busyboxImage, fmt.Sprintf(
		"test -e /v/ran && exec sleep 100000; : >/v/ran; busybox fallocate -l %d /cache; echo first run; exit 3", cacheSize)))
	n.awaitOutput("kubectl get job report", "Complete")
	n.awaitOutput("kubectl get pod crasher-edge-1 -o jsonpath=restarts={..restartCount}", "restarts=1")
	before := containers(n.running("crasher-edge-1"))
	awaitPodStats(n, "crasher-edge-1", "the dead layer is counted", func(p *statsapi.PodStats) bool {
		return p.EphemeralStorage != nil && *p.EphemeralStorage.UsedBytes >= cacheSize
	})

	fillDisk := func(name string) (path string) {
		path = filepath.Join(disk, name)
		available, capacity := diskSpace(t, disk)
		if out, err := run(t, "", "fallocate", "-l", fmt.Sprint(available-capacity*8/100), path); err != nil {
			t.Fatalf("fallocate: %v: %s", err, out)
		}
		return path
	}
	fillDisk("documents")
	n.condition(v1.NodeDiskPressure, v1.ConditionTrue)
	n.eventually("the dead layer is removed", func() error {
		if available, _ := diskSpace(t, disk); available < cacheSize {
			return fmt.Errorf("%d bytes are available", available)
		}
		return nil
	})
	awaitPodStats(n, "crasher-edge-1", "the dead layer is no longer counted", func(p *statsapi.PodStats) bool {
		return p.EphemeralStorage != nil && *p.EphemeralStorage.UsedBytes < cacheSize
	})

	// The pressure must last until the image has reached imageMinimumGCAge.
	videos := fillDisk("videos")
	n.wantOutput(n.followRemedy(health.ResourcePressure, n.name), "crasher-edge-1")
	n.awaitMinutes("the unused image is removed", func() bool { return !strings.Contains(n.images(), unused) })
	if err := os.Remove(videos); err != nil {
		t.Fatal(err)
	}

	pod := n.running("crasher-edge-1")
	if last := pod.Status.ContainerStatuses[0].LastTerminationState.Terminated; containers(pod) != before || last == nil || last.ExitCode != 3 {
		t.Errorf("got %+v, want the same container and its last exit code", pod.Status.ContainerStatuses)
	}
	n.wantOutput(n.kubectl("logs", "--previous", "crasher-edge-1"), "first run")
	n.wantOutput(n.holdfast("logs", "job/report"), "all done")

	n.awaitMinutes("the pressure ends after the transition period", func() bool {
		return n.kubectl("get", "node", n.name, "-o", `jsonpath={.status.conditions[?(@.type=="DiskPressure")].status}`) == "False"
	})
}

// TestDefaultPeriods waits for the work that other tests speed up. It takes ten minutes, but little CPU.
func TestDefaultPeriods(t *testing.T) {
	t.Parallel()
	var heartbeats atomic.Int32
	monitor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { heartbeats.Add(1) }))
	t.Cleanup(monitor.Close)
	s := gitserver.Start(t)
	first := s.Commit("first", commitFiles{"site.yaml": configMap("site", "version: first")})
	n := newNode(t)
	n.flags = configFlags(t,
		fmt.Sprintf("manifestRepository: {url: %q, tokenFile: %s, caFile: %s}", s.URL, s.TokenFile, s.CAFile),
		fmt.Sprintf("notifications: {heartbeatURL: %q}", monitor.URL))
	n.up()
	n.waitForCommit(first)
	s.Commit("second", commitFiles{"site.yaml": configMap("site", "version: second")})

	n.importBusybox()
	n.write("writer.yaml", staticShell("writer", busyboxImage, "busybox yes $(busybox seq 300) | busybox head -c 11000000; exec sleep 100000"))
	n.running("writer-edge-1")
	n.awaitMinutes("the log is rotated", func() bool { return len(glob(t, n.root+"/logs/pods/default_writer-*/main/0.log.*")) > 0 })
	earlier := heartbeats.Load()

	awaitPodStats(n, "writer-edge-1", "the volume is measured", func(p *statsapi.PodStats) bool { return len(p.VolumeStats) > 0 })
	n.kubectl("exec", "writer-edge-1", "--", "busybox", "dd", "if=/dev/urandom", "of=/v/data", "bs=1048576", "count=2")
	awaitPodStats(n, "writer-edge-1", "the volume is measured again", func(p *statsapi.PodStats) bool {
		return slices.ContainsFunc(p.VolumeStats, func(v statsapi.VolumeStats) bool { return ptr.Deref(v.UsedBytes, 0) >= 2<<20 })
	})

	n.awaitMinutes("the heartbeat is repeated", func() bool { return heartbeats.Load() > max(earlier, 1) })
	n.awaitMinutes("the new commit is applied", func() bool {
		return n.kubectl("get", "configmap", "site", "-o", "jsonpath={.data.version}") == "second"
	})
	n.awaitMinutes("the first snapshot is written", func() bool {
		_, found := nodesnapshot.Newest(n.openInstance())
		return found
	})
}

// TestDefaultRuntimeTimeout checks that a hung call of the runtime ends, is reported and is retried.
func TestDefaultRuntimeTimeout(t *testing.T) {
	t.Parallel()
	n := behindProxy(startNode(t))
	n.proxy.Set(func(c faultpoint.Call) faultpoint.Fault { return faultpoint.Fault{Hang: c.Verb == "CreateContainer"} })
	n.write("web.yaml", servePod("web"))
	n.awaitMinutes("the status names the hung call", func() bool {
		return slices.ContainsFunc(n.problems(), func(p health.Problem) bool { return strings.Contains(p.Message, "deadline exceeded") })
	})
	n.proxy.Set(func(faultpoint.Call) faultpoint.Fault { return faultpoint.Fault{} })
	n.running("web-edge-1")
}

func awaitPodStats(n *node, pod, what string, done func(*statsapi.PodStats) bool) {
	n.t.Helper()
	n.eventually(what, func() error {
		_, stats, err := n.summary(pod)
		if err == nil && !done(stats) {
			return fmt.Errorf("got %+v", stats)
		}
		return err
	})
}

func diskSpace(t *testing.T, dir string) (available, capacity uint64) {
	t.Helper()
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		t.Fatal(err)
	}
	return disk.Bavail * uint64(disk.Frsize), disk.Blocks * uint64(disk.Frsize)
}
