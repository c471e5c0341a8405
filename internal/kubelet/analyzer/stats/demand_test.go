package stats

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

func TestCollectsOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, stop := run(t, newWorld().config())
		defer stop()
		age := func(collection *Collection) time.Duration {
			return time.Since(collection.Summary.Node.Memory.Time.Time)
		}
		after := func(d time.Duration) *Collection {
			time.Sleep(d)
			synctest.Wait()
			return c.last.Load()
		}

		if got := age(after(time.Minute)); got != time.Minute {
			t.Errorf("without requests, the collection after a minute is %v old", got)
		}
		if got := age(after(5 * time.Second)); got != 0 {
			t.Errorf("after the idle period, the collection is %v old", got)
		}
		for range 10 {
			after(10 * time.Second)
			if got := age(last(t, c)); got != 0 {
				t.Errorf("a client that polls got a collection that is %v old", got)
			}
		}
		if previous := after(time.Second); last(t, c) != previous {
			t.Error("a second client caused another collection")
		}
		c.Trigger()
		if got := age(after(c.cfg.MaxAge - time.Second)); got != 0 {
			t.Errorf("after a trigger, the collection is %v old", got)
		}
	})
}

// meteredLayers has a writable layer for each running container, and an image.
type meteredLayers struct{ running, exited map[string]bool }

func (l *meteredLayers) Update(_ context.Context, running, exited map[string]bool, _ uint64, _ time.Duration) error {
	l.running = running
	l.exited = exited
	return nil
}

func (l *meteredLayers) Layer(id string) (statsapi.FsStats, bool) {
	return statsapi.FsStats{Time: metav1.Unix(600, 0), UsedBytes: new(uint64(70))}, l.running[id]
}

func (*meteredLayers) Total() (bytes, inodes uint64, ok bool) { return 170, 9, true }

func TestMeteredLayersNeedNoContainerStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		cfg := w.config()
		meter := new(meteredLayers)
		cfg.Layers = meter
		c, stop := run(t, cfg)
		s := last(t, c).Summary
		stop()
		if got := *s.Pods[0].Containers[0].Rootfs.UsedBytes; got != 70 {
			t.Errorf("the layer has %d bytes", got)
		}
		if disks := s.Node.Runtime; *disks.ImageFs.UsedBytes != 170 || *disks.ContainerFs.InodesUsed != 9 {
			t.Errorf("the runtime's filesystems: %+v, %+v", disks.ImageFs, disks.ContainerFs)
		}
		if got := s.Node.Runtime.ImageFs.Time; got.Unix() != 600 {
			t.Errorf("the total of all layers is dated %v, want the time of the oldest walk", got)
		}
		if !meter.exited["ended"] || !meter.exited["killed"] {
			t.Errorf("exited containers = %v, want the init container and the previous run", meter.exited)
		}
		if w.runtimeCalls != 0 {
			t.Errorf("the runtime was asked for container stats %d times", w.runtimeCalls)
		}
	})
}

// The runtime is queried for a sandbox's image only for the cAdvisor metrics, and only until it has responded.
func TestSandboxImageOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		last(t, c)

		for i, step := range []struct {
			err         error
			wantImage   string
			wantQueries int
		}{{errors.New("unavailable"), "", 1}, {nil, "pause:1", 2}, {nil, "pause:1", 2}} {
			w.set(func() { w.broken["sandbox"] = step.err })
			time.Sleep(time.Minute)
			data, err := c.CadvisorMetrics(t.Context())
			if want := `image="` + step.wantImage + `",name="sandbox"`; err != nil || !strings.Contains(string(data), want) {
				t.Errorf("request %d: error %v, or no series with %s", i, err, want)
			}
			w.set(func() {
				if w.imageQueries != step.wantQueries {
					t.Errorf("request %d: %d queries so far, want %d", i, w.imageQueries, step.wantQueries)
				}
			})
		}
	})
}
