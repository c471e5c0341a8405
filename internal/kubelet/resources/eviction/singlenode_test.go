package eviction

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

func singleNode(c *Config) { c.SingleNode = true }

func TestOnlyTheLeakPays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("database", memory(300)), subjectOf("leak", memory(10)))
		r := start(t, h, hard("memory.available", "100"), singleNode)
		h.do(func() { memory(110)(&h.pods["leak"].subject) })
		r.after(15*time.Second, "MemoryPressure", "changed", "Evicted leak disrupted=true", "kill leak in 1s")
		if got := r.Blocking(); len(got) > 0 {
			t.Errorf("after the eviction, %v blocks new pods", got)
		}
	})
}

func TestGrowingReplicaPays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := func(s *subject) {
			s.pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: new(true)}}
		}
		h := newHost(subjectOf("db-0", replica, memory(300)), subjectOf("db-1", replica, memory(10)))
		r := start(t, h, hard("memory.available", "100"), singleNode)
		h.do(func() { memory(110)(&h.pods["db-1"].subject) })
		r.after(15*time.Second, "MemoryPressure", "changed", "Evicted db-1 disrupted=true", "kill db-1 in 1s")
	})
}

func TestFallingMemoryIsWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("leak", memory(10)))
		r := start(t, h, hard("memory.available", "100"), singleNode, func(c *Config) {
			c.ThrottleMemory = func(uid types.UID) error {
				h.do(func() { h.say("throttle %s", uid) })
				return nil
			}
		})
		h.do(func() { memory(50)(&h.pods["leak"].subject) })
		r.after(11*time.Second, "")
		h.do(func() { memory(450)(&h.pods["leak"].subject) })
		r.after(minWatchInterval, "MemoryPressure", "changed", "throttle leak", "Evicted leak disrupted=true", "kill leak in 1s")
	})
}

func TestShortageAtStartEvictsOnlyIfItWorsens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("database", memory(460)))
		r := start(t, h, hard("memory.available", "100"), singleNode)
		r.after(time.Minute, "MemoryPressure", "changed")
		h.do(func() { h.memory += 20 })
		r.after(minWatchInterval, "MemoryPressure", "Evicted database disrupted=true", "kill database in 1s")
	})
}

func TestWatchMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("leak", memory(10)))
		settings := hard("memory.available", "100")
		settings.WatchMemory = true
		r := start(t, h, settings)
		h.do(func() { memory(450)(&h.pods["leak"].subject) })
		r.after(minWatchInterval, "MemoryPressure", "changed", "Evicted leak disrupted=true", "kill leak in 1s")
	})
}

func TestOwnWorkYieldsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("web", memory(300)))
		kill := func() error {
			h.do(func() { h.say("kill helm"); h.memory = 500 })
			return nil
		}
		r := start(t, h, hard("memory.available", "100"), func(c *Config) {
			c.ReleaseMemory = func() { h.do(func() { h.say("release") }) }
			c.LargestChild = func() (child.Process, error) { return child.Process{Name: "helm", Memory: 110, Kill: kill}, nil }
		})
		h.do(func() { h.memory = 610 })
		r.after(20*time.Second, "MemoryPressure", "changed", "release")
		h.do(func() { h.memory = 690 })
		r.after(20*time.Second, "MemoryPressure", "kill helm")
	})
}

// claimHost reports the data outside pods as a claim of every pod.
type claimHost struct{ *host }

func (h claimHost) Volumes(pod *v1.Pod) []podvolumes.Measurement {
	claim := podvolumes.Measurement{Name: "data", Claim: "videos", Time: time.Now()}
	h.do(func() { claim.Usage = podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(h.others))} })
	return append([]podvolumes.Measurement{claim}, h.host.Volumes(pod)...)
}

// hostPathVolume gives a pod the volume "files".
func hostPathVolume(s *subject) {
	source := v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/srv/files/"}}
	s.pod.Spec.Volumes = append(s.pod.Spec.Volumes, v1.Volume{Name: "files", VolumeSource: source})
}

// volumeHost reports the usage of the volume "files".
type volumeHost struct {
	*host
	usage podvolumes.Usage
}

func (h volumeHost) Volumes(pod *v1.Pod) []podvolumes.Measurement {
	return append(slices.Clip(h.host.Volumes(pod)), podvolumes.Measurement{Name: "files", Source: "hostPath", Usage: h.usage, Time: time.Now()})
}

func TestLargestVolumeIsNamedAfterItsGrowth(t *testing.T) {
	const pod = "evictable pods use only 300 of this filesystem"
	for name, tc := range map[string]struct {
		used, available uint64
		want            string
	}{
		"the largest":     {620, 80, "hostPath /srv/files uses the most, 620"},
		"a small one":     {20, 80, pod},
		"on another disk": {620, 5000, pod},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("web", volume(300, 1), hostPathVolume))
				usage := podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: &tc.used, AvailableBytes: &tc.available}
				r := start(t, h, hard("nodefs.available", "100"), singleNode, func(c *Config) { c.Volumes = volumeHost{h, usage} })
				h.do(func() { h.others = 620 })
				time.Sleep(5 * time.Minute)
				r.wantProblem(tc.want)
			})
		})
	}
}

func TestVolumeIsNamedAfterItsPodHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("web", volume(300, 1)), subjectOf("uploads", hostPathVolume))
		usage := podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(620))}
		r := start(t, h, hard("nodefs.available", "500"), singleNode, func(c *Config) { c.Volumes = volumeHost{h, usage} })
		time.Sleep(time.Minute)
		h.do(func() { h.others = 620 })
		time.Sleep(5 * time.Minute)
		r.wantProblem("hostPath /srv/files uses the most, 620")

		h.do(func() { delete(h.pods, "uploads") })
		time.Sleep(5 * time.Minute)
		r.wantProblem("hostPath /srv/files used the most, 620, when its last pod stopped")

		h.do(func() { h.others = 250 }) // The owner deletes most of the files.
		time.Sleep(5 * time.Minute)
		r.wantProblem("Pod default/web uses the most, 300")
	})
}

// logHost has a large hostPath volume, and a small claim with the data that the host's others have gained.
type logHost struct {
	volumeHost
	base int64
}

func (h logHost) Volumes(pod *v1.Pod) []podvolumes.Measurement {
	log := podvolumes.Measurement{Name: "log", Claim: "log", Time: time.Now()}
	h.do(func() {
		log.Usage = podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(h.others - h.base))}
	})
	return append(h.volumeHost.Volumes(pod), log)
}

func TestSlightGrowthHidesNoLargeVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("web", volume(300, 1), hostPathVolume))
		h.others = 600
		files := volumeHost{h, podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(600))}}
		r := start(t, h, hard("nodefs.available", "100"), singleNode, func(c *Config) { c.Volumes = logHost{files, 600} })
		h.do(func() { h.others++ })
		r.after(10*time.Second, "DiskPressure", "changed", "remove containers")
		h.do(func() { h.others++ })
		r.after(10*time.Second, "DiskPressure", "remove containers")
		r.wantProblem("hostPath /srv/files uses the most, 600; claim default/log contains 2 and grows")
	})
}

func TestGrowingClaimIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("web", volume(300, 1)))
		h.others = 600
		r := start(t, h, hard("nodefs.available", "100"), singleNode, func(c *Config) { c.Volumes = claimHost{h} })
		h.do(func() { h.others++ })
		r.after(10*time.Second, "DiskPressure", "changed", "remove containers")
		h.do(func() { h.others++ })
		r.after(10*time.Second, "DiskPressure", "remove containers")
		const want = "claim default/videos contains 602 and grows by 360 an hour, which fills the disk in 16m"
		if got := r.Problems(); len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("got %v, want %q", got, want)
		}
	})
}
