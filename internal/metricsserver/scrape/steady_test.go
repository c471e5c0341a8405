package scrape

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// volumeSize is the bytes and the inodes of a fillingVolume.
const volumeSize = 1 << 30

// A fillingVolume is steady until it begins to fill. Its times count from the start of the test.
type fillingVolume struct {
	free         float64       // the share of bytes and inodes at first
	begins       time.Duration // when it begins to fill
	fillTime     time.Duration // how long it would take from empty to full; zero means that it does not fill
	lacksInodes  bool          // it runs out of inodes, not of bytes
	measureEvery time.Duration // the kubelet's period; zero means at each request
}

// A volumeNode is the node "a" with one pod, under a Scraper of its own.
type volumeNode struct {
	*fixture
	volumes   []fillingVolume
	hasNewPod atomic.Bool
}

func startVolumeNode(t *testing.T, volumes ...fillingVolume) *volumeNode {
	n := &volumeNode{fixture: newFixture(t), volumes: volumes}
	n.Scraper = New(Config{
		Store: n.store, Client: n, Resolution: period, DiskResolution: time.Minute, Timeout: 10 * time.Second,
		CoversClaims: func(string, *store.Disk) bool { return !n.hasNewPod.Load() },
		Registerer:   prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	})
	testkit.Run(t, n.Run)
	n.add("a")
	return n
}

func (n *volumeNode) Summary(ctx context.Context, t *store.Target) (*store.Disk, *store.Report, error) {
	pod := store.PodDisk{Namespace: "shop", Name: "db"}
	for i, v := range n.volumes {
		measured := time.Since(n.began).Truncate(v.measureEvery)
		left := v.free
		if v.fillTime > 0 && measured > v.begins {
			left = max(v.free-float64(measured-v.begins)/float64(v.fillTime), 0)
		}
		fs := store.Filesystem{CapacityBytes: volumeSize, AvailableBytes: int64(left * volumeSize), Inodes: volumeSize, InodesFree: int64(v.free * volumeSize)}
		if v.lacksInodes {
			fs.AvailableBytes, fs.InodesFree = fs.InodesFree, fs.AvailableBytes
		}
		pod.Volumes = append(pod.Volumes, store.Volume{Claim: string(rune('a' + i)), Timestamp: n.began.Add(measured), Filesystem: fs})
	}
	return &store.Disk{Received: time.Now(), Pods: []store.PodDisk{pod}}, &store.Report{Detailed: true}, n.call(ctx, t.Name, "disk "+t.Name)
}

// almostFull reads in a scope, and returns how many volumes are shown as almost full.
func (n *volumeNode) almostFull(scope store.Scope) (count int) {
	n.t.Helper()
	n.store.Demand(scope)
	r, _ := n.store.Record("a")
	if r.Disk == nil {
		if time.Since(n.began) > time.Minute {
			n.t.Fatalf("the volumes are missing after %s", time.Since(n.began))
		}
		return 0
	}
	for _, v := range r.Disk.Pods[0].Volumes {
		if min(v.AvailableBytes, v.InodesFree) < volumeSize/10 {
			count++
		}
	}
	return count
}

// summariesWhileReading reads the volumes once a minute, and returns the number of Summaries in that time.
func (n *volumeNode) summariesWhileReading(d time.Duration) int {
	n.take("disk a")
	for range d / time.Minute {
		n.almostFull(store.NodesWithClaims)
		wait(time.Minute)
	}
	return len(n.take("disk a"))
}

// TestDeferralDelaysNoWarning compares a reader of volumes with a reader of all storage, for whom no Summary
// is deferred.
func TestDeferralDelaysNoWarning(t *testing.T) {
	var summaries, undeferredSummaries, warnings int
	seed := testkit.Seed(t)
	for i := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, i))
		upTo := func(limit time.Duration) time.Duration { return time.Duration(random.Int64N(int64(limit))) }
		volumes := make([]fillingVolume, 1+random.IntN(3))
		for j := range volumes {
			v := fillingVolume{free: 0.1 + 0.9*random.Float64(), lacksInodes: random.IntN(3) == 0, measureEvery: upTo(2 * time.Minute)}
			switch random.IntN(4) {
			case 0: // It stays steady.
			case 1: // It is never steady, so it may fill at any rate.
				v.fillTime = time.Minute + upTo(fastestFill)
			case 2:
				v.begins, v.fillTime = upTo(20*time.Minute), fastestFill
			default:
				v.begins, v.fillTime = upTo(20*time.Minute), fastestFill+upTo(time.Hour)
			}
			volumes[j] = v
		}

		synctest.Test(t, func(t *testing.T) {
			deferred, undeferred := startVolumeNode(t, volumes...), startVolumeNode(t, volumes...)
			var want int
			for range 40 * time.Minute / period {
				want = undeferred.almostFull(store.AllNodes)
				if got := deferred.almostFull(store.NodesWithClaims); got != want {
					t.Fatalf("after %s, %d volumes are shown as almost full, want %d: %+v", time.Since(deferred.began), got, want, volumes)
				}
				wait(period)
			}
			warnings += want
			summaries += len(deferred.take("disk a"))
			undeferredSummaries += len(undeferred.take("disk a"))
		})
	}
	t.Logf("%d warnings, from %d Summaries instead of %d", warnings, summaries, undeferredSummaries)
	if warnings == 0 || summaries >= undeferredSummaries {
		t.Error("the cases have no volume that fills, or no Summary that is deferred")
	}
}

func TestSummariesOfAnHour(t *testing.T) {
	for name, test := range map[string]struct {
		volume fillingVolume
		want   int
	}{
		"steady and empty":             {fillingVolume{free: 0.9}, 12},
		"measured every two minutes":   {fillingVolume{free: 0.9, measureEvery: 2 * time.Minute}, 12},
		"steady and two thirds full":   {fillingVolume{free: 0.35}, 20},
		"steady and nearly full":       {fillingVolume{free: 0.15}, 60},
		"its measurement is hanging":   {fillingVolume{free: 0.9, measureEvery: 24 * time.Hour}, 60},
		"it grows by over 1% a minute": {fillingVolume{free: 1, fillTime: 90 * time.Minute}, 60},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startVolumeNode(t, test.volume)
				n.summariesWhileReading(5 * time.Minute)
				if got := n.summariesWhileReading(time.Hour); got != test.want {
					t.Errorf("got %d Summaries, want %d", got, test.want)
				}
			})
		})
	}
}

func TestEndOfDeferral(t *testing.T) {
	whileDeferred := func(name string, test func(*testing.T, *volumeNode)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startVolumeNode(t, fillingVolume{free: 0.9})
				n.summariesWhileReading(4 * time.Minute)
				if age := n.diskAge("a"); age < 2*time.Minute {
					t.Fatalf("no Summary was deferred: the last is %s old", age)
				}
				test(t, n)
			})
		})
	}
	whileDeferred("a pod with a claim starts", func(t *testing.T, n *volumeNode) {
		n.hasNewPod.Store(true)
		if got := n.summariesWhileReading(time.Minute); got != 1 {
			t.Errorf("got %d Summaries in the next minute, want 1", got)
		}
	})
	whileDeferred("a client reads all storage", func(t *testing.T, n *volumeNode) {
		began := time.Now()
		n.AwaitStorage(t.Context(), store.AllNodes)
		if waited, age := time.Since(began), n.diskAge("a"); waited > time.Second || age > waited {
			t.Errorf("the client waited %s for storage that is %s old", waited, age)
		}
	})
	whileDeferred("Summaries fail", func(t *testing.T, n *volumeNode) {
		n.fail("disk a", v1alpha1.KubeletError)
		wait(6 * time.Minute)
		if r, _ := n.store.Record("a"); r.Disk != nil || r.Status.DiskFailure == nil {
			t.Errorf("got the storage %v and the failure %v, want only a failure", r.Disk, r.Status.DiskFailure)
		}
	})
}
