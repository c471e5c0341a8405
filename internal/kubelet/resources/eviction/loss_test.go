package eviction

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/volumestats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A walkedNode has the real analyzer, and one pod with an emptyDir and a claim. The claim holds host.others.
type walkedNode struct {
	*host
	rig      *rig
	walkTime map[string]time.Duration // by volume
	walks    int                      // guarded by mu
}

func startWalked(t *testing.T, claimBytes int64, walkTime map[string]time.Duration) *walkedNode {
	t.Helper()
	app := subjectOf("app", volume(1, 1))
	app.pod.Spec.Volumes = []v1.Volume{
		{Name: "v", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}},
		{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "videos"}}},
	}
	app.pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "v", MountPath: "/v"}, {Name: "data", MountPath: "/data"}}
	n := &walkedNode{host: newHost(app), walkTime: walkTime}
	n.others = claimBytes
	n.rig = start(t, n.host, hard("nodefs.available", "100"), singleNode, func(c *Config) {
		a := volumestats.New(volumestats.Config{
			Pods: func() []*v1.Pod { return []*v1.Pod{app.pod} }, Paths: n, Measurer: n, Period: 24 * time.Hour, Log: c.Log,
		})
		testkit.Run(t, a.Run)
		c.Volumes = a
	})
	time.Sleep(10*time.Minute + time.Second/2)
	return n
}

func (*walkedNode) IsLost(types.UID, string) bool { return false }

func (*walkedNode) Paths(types.UID) map[string]string {
	return map[string]string{"v": "v", "data": "data"}
}

func (n *walkedNode) emptyDirBytes() *uint64 { return n.pods["app"].usage.VolumeStats[0].UsedBytes }

func (n *walkedNode) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	usage := podvolumes.Usage{Method: podvolumes.ByWalk, Walked: time.Now()}
	n.do(func() {
		n.walks++
		usage.UsedBytes = new(*n.emptyDirBytes())
		if path == "data" {
			usage.UsedBytes = new(uint64(n.others))
		}
	})
	sleep(ctx, n.walkTime[path], nil)
	return usage, nil
}

// wantProblem checks that the only problem contains text.
func (r *rig) wantProblem(text string) {
	r.t.Helper()
	synctest.Wait()
	if got := r.Problems(); len(got) != 1 || !strings.Contains(got[0].String()+"; "+string(got[0].Hint), text) {
		r.t.Errorf("got %v, want one problem with %q", got, text)
	}
}

// The space below the threshold lasts for less than a round, and for far less than the rest of a slow volume.
func TestFloodIsEvictedBeforeTheDiskIsFull(t *testing.T) {
	for claimBytes := int64(0); claimBytes < 400; claimBytes += 17 {
		synctest.Test(t, func(t *testing.T) {
			n := startWalked(t, claimBytes, map[string]time.Duration{"v": 3 * time.Second})
			evicted := false
			for used := int64(1); !evicted; used += 12 {
				if claimBytes+used >= 1000 {
					t.Fatalf("beside a claim of %d, the disk is full: %v", claimBytes, n.rig.Problems())
				}
				n.do(func() { *n.emptyDirBytes() = uint64(used) })
				time.Sleep(time.Second)
				n.do(func() { evicted = slices.Contains(n.log, "kill app in 1s") })
			}
		})
	}
}

func TestSlowClaimGetsItsRateInTwoRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startWalked(t, 899, nil)
		for range 2 {
			n.do(func() { n.others++ })
			time.Sleep(10 * time.Second)
		}
		n.rig.wantProblem("claim default/videos contains 901 and grows by 360 an hour")
	})
}

func TestOldMeasurementExplainsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startWalked(t, 0, map[string]time.Duration{"v": 25 * time.Second})
		n.do(func() { n.others = 950 })
		time.Sleep(25 * time.Second)
		n.rig.wantProblem("still measuring")
		time.Sleep(20 * time.Second)
		n.rig.wantProblem("eviction would not help")
	})
}

func TestIdleDiskIsNotWalked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startWalked(t, 500, nil)
		n.do(func() { n.walks = 0; n.others += 20 })
		time.Sleep(time.Hour)
		n.do(func() {
			if n.walks != 0 {
				t.Errorf("got %d walks, want none", n.walks)
			}
		})
	})
}

func TestProblemEndsDuringCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("app", volume(1000, 1)))
		h.slow = 20 * time.Second
		r := start(t, h, hard("nodefs.available", "100"), singleNode)
		r.wantProblem("nodefs.available: 0 left")
		h.do(func() { h.pods["app"].usage.VolumeStats[0].FsStats = *filesystem(500, 1) })
		time.Sleep(2 * time.Second)
		if len(r.Problems()) > 0 || len(r.Blocking()) > 0 {
			t.Errorf("half the disk is free, but got %v and %v", r.Problems(), r.Blocking())
		}
	})
}

func TestEachDiskIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost()
		h.others, h.devices[imageDir] = 950, h.devices[nodeDir]
		r := start(t, h, hard("nodefs.available", "10%", "imagefs.available", "15%"))
		r.wantProblem("imagefs.available: 50 left, less than 150: no evictable pod uses this resource; delete unneeded data on the disk that contains " + nodeDir)

		h.do(func() { h.unused, h.devices[imageDir] = 950, 2 })
		time.Sleep(11 * time.Second)
		if got := r.Problems(); len(got) != 2 {
			t.Errorf("two full disks: got %v", got)
		}
	})
}
