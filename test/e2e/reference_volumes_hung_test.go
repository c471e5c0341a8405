//go:build full

package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestHungVolume uses a volume whose server does not respond. The status names the volume, other
// pods start and stop, the node restarts, and the pod starts once the server responds.
func TestHungVolume(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	dir := t.TempDir()
	fs := hangingfs.Mount(t, dir)
	n := startNode(t)
	fs.Hang()
	n.write("hung.yaml", demoPod("hung", "serve", fmt.Sprintf(`    volumeMounts: [{name: data, mountPath: /data}]
  volumes:
  - {name: data, hostPath: {path: %s, type: Directory}}
`, dir)))
	n.eventually("the status names the volume", func() error {
		out, _ := n.try("status")
		return containsAll(out, "default/hung", `set up volume "data": operation is taking long`)
	})
	n.write("other.yaml", demoPod("other", "serve", ""))
	n.running("other-edge-1")
	n.holdfast("down")
	n.up()
	n.running("other-edge-1")
	fs.Answer()
	n.running("hung-edge-1")
}

// TestDownWithHungManifests stops a node whose agent is blocked on the manifest directory.
func TestDownWithHungManifests(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("web.yaml", demoPod("web", "serve", ""))
	n.running("web-edge-1")
	fs := hangingfs.Mount(t, n.root+"/manifests")
	fs.Hang()
	// A pending request could be that of any process on the host. This command makes the agent scan the directory.
	n.exits(124, "wait", "--timeout", "5s")
	n.wantOutput(n.holdfast("down"), "the agent did not stop", "web")
}

// TestHungVolumeStats hangs the volume of a running pod. Its stats become stale and are then
// dropped; other stats, the Summary and node shutdown are unaffected.
func TestHungVolumeStats(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	dir := t.TempDir()
	fs := hangingfs.Mount(t, dir)
	n := newNode(t)
	// Stats remain stale for seven periods, during which the node must collect them.
	n.configure("  volumeStatsAggPeriod: 5s\n")
	n.up()
	n.write("hung.yaml", demoPod("hung", "serve", fmt.Sprintf(`    volumeMounts: [{name: bad, mountPath: /bad}, {name: good, mountPath: /good}]
  volumes:
  - {name: bad, hostPath: {path: %s}}
  - {name: good, emptyDir: {}}
`, dir)))
	n.running("hung-edge-1")
	const labels = `{method="filesystem",namespace="default",pod="hung-edge-1",source="hostPath",volume="bad"}`
	metrics := func() string { return n.kubectl("get", "--raw", "/api/v1/nodes/edge-1/proxy/metrics") }
	n.eventually("the volume has stats", func() error {
		return containsAll(metrics(), fmt.Sprintf("holdfast_volume_capacity_bytes%s %g\n", labels, float64(hangingfs.Size)), "holdfast_volume_stale"+labels+" 0\n")
	})
	fs.Hang()
	n.eventually("the volume's stats are stale", func() error {
		return containsAll(metrics(), "holdfast_volume_stale"+labels+" 1\n")
	})
	n.eventually("the volume's stats are dropped", func() error {
		if out := metrics(); strings.Contains(out, "holdfast_volume_stale"+labels) {
			return fmt.Errorf("the stats are still reported:\n%s", out)
		}
		return nil
	})
	n.eventually("the other stats are fresh", func() error {
		began := time.Now()
		_, pod, err := n.summary("hung-edge-1")
		if err != nil {
			return err
		}
		if len(pod.VolumeStats) == 0 {
			return errors.New("the other volumes have no stats")
		}
		for _, v := range pod.VolumeStats {
			if age := began.Sub(v.Time.Time); v.Name == "bad" || age > 20*time.Second {
				return fmt.Errorf("volume %s has stats from %v ago", v.Name, age)
			}
		}
		if pod.Memory == nil || pod.EphemeralStorage == nil {
			return fmt.Errorf("memory %v, ephemeral storage %v", pod.Memory, pod.EphemeralStorage)
		}
		return nil
	})
	began := time.Now()
	n.holdfast("down")
	if took := time.Since(began); took > time.Minute {
		t.Errorf("the node went down in %v", took)
	}
	fs.Answer()
	n.up()
	n.eventually("the volume has stats again", func() error { return containsAll(metrics(), "holdfast_volume_stale"+labels+" 0\n") })
}
