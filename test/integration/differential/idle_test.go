//go:build full

package differential

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// TestIdleLibrary compares the CPU time of the two kubelets, side by side, while three idle pods of each
// share a hostPath with 200,000 files.
func TestIdleLibrary(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare", "loop", "mkfs.ext4")
	library := newLibrary(t)
	ours := joined.Start(t, joined.Config{Name: "node-h"})
	theirs := joined.Start(t, joined.Config{Name: "node-u", Beside: ours})
	u := newUpstream(t, theirs)
	u.args = append(u.args, "--volume-stats-agg-period=1m", "--sync-frequency=1m") // the defaults
	u.start()

	for _, n := range []*joined.Node{ours, theirs} {
		for i := range 3 {
			pod := joined.Pod(fmt.Sprint(n.Name, "-", i))
			pod.Spec.NodeSelector = map[string]string{v1.LabelHostname: n.Name}
			pod.Spec.Volumes = []v1.Volume{{Name: "library", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: library}}}}
			pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "library", MountPath: "/library"}}
			n.Run(pod)
		}
	}
	ours.Eventually("the library is measured", func(ctx context.Context) (bool, error) {
		time.Sleep(time.Second)
		summary, err := ours.Admin.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", ours.Name, "proxy/stats/summary").DoRaw(ctx)
		return strings.Count(strings.ReplaceAll(string(summary), " ", ""), `"inodesUsed":200001`) == 3, err
	})

	const idle = 3 * time.Minute
	oursBefore, theirsBefore := cpuSeconds(t, ours.AgentPID()), cpuSeconds(t, u.cmd.Process.Pid)
	time.Sleep(idle)
	got, limit := cpuSeconds(t, ours.AgentPID())-oursBefore, cpuSeconds(t, u.cmd.Process.Pid)-theirsBefore

	t.Logf("CPU seconds until the pods run and are measured: Holdfast %.2f, upstream %.2f", oursBefore, theirsBefore)
	t.Logf("CPU seconds in %v of idling: Holdfast %.2f, upstream %.2f", idle, got, limit)
	if got >= limit {
		t.Error("Holdfast's kubelet uses no less CPU than upstream's")
	}
}

// newLibrary returns a directory of 200,000 files, on a disk that nothing else writes to.
func newLibrary(t *testing.T) string {
	t.Helper()
	disk, dir := disktest.Loop(t, 512*mib), t.TempDir()
	testkit.Must(t, exec.CommandContext(t.Context(), "mkfs.ext4", "-q", "-N", "250000", disk.Path).Run())
	testkit.Must(t, unix.Mount(disk.Path, dir, "ext4", 0, ""))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })

	library := dir + "/library"
	testkit.Must(t, unix.Mkdir(library, 0o755))
	for i := range 200_000 {
		testkit.Must(t, unix.Mknod(fmt.Sprint(library, "/", i), unix.S_IFREG|0o644, 0))
	}
	return library
}

func cpuSeconds(t *testing.T, pid int) float64 {
	t.Helper()
	process, err := procfs.NewProc(pid)
	testkit.Must(t, err)
	stat, err := process.Stat()
	testkit.Must(t, err)
	return stat.CPUTime()
}
