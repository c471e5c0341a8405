package podloop

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpoint"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/pleg"
)

var errAway = errors.New("connection refused")

// nothingHeld is the object store for pods without volumes or environment references.
type nothingHeld struct{}

func (nothingHeld) Seen() map[podvolumes.Ref]runtime.Object { return nil }

func (nothingHeld) Tokens() map[checkpointfile.Key]*authenticationv1.TokenRequest { return nil }

func (nothingHeld) SeenServices(string) ([]*v1.Service, int64, bool) { return nil, 0, false }

// checkpointer returns the checkpointer for a kubelet.
func (w *world) checkpointer(a *kubelet, cache *observed.Cache, generator *pleg.Generator) *checkpoint.Checkpointer {
	return checkpoint.New(checkpoint.Config{
		Store: checkpoint.NewStore(checkpoint.StoreConfig{Dir: w.dir + "/checkpoint"}), Objects: nothingHeld{},
		Pods: func() ([]*v1.Pod, bool) { return a.loop.Admitted() },
		IsRunning: func(uid types.UID) bool {
			status, err := cache.Get(uid)
			return err == nil && status.Running()
		},
		RuntimeListed: func() bool { return generator.Healthy() == nil },
		Node:          func() *v1.Node { return nil },
		LastContact: func() time.Time {
			if w.apiDown.Load() {
				return time.Time{}
			}
			return time.Now()
		},
		Log: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	})
}

// reboot stops all containers as a power cut does: the runtime finds them dead when it restarts.
func (w *world) reboot(names ...string) {
	w.t.Helper()
	for _, name := range names {
		for _, id := range w.runtime.Sandboxes("default", name) {
			if err := w.runtime.KillSandbox(id); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// TestDiesAnywhereWithoutTheAPI reboots a node whose API server is unreachable and kills its
// kubelet at each point of the startup, with and without another reboot. Afterwards each pod must
// run exactly once. When the API server returns, the same containers keep running and pods deleted
// meanwhile are removed.
func TestDiesAnywhereWithoutTheAPI(t *testing.T) {
	for _, again := range []bool{false, true} {
		for ms := 0; ms < 200; ms += 23 {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(w *world) { w.checkpoints = true })
				w.files()
				w.create(pod("a", "db"))
				w.create(pod("b", "gone"))
				w.create(pod("c", "ends"))
				settle()

				w.stop()
				w.reboot("db", "gone", "ends")
				w.delete("ends")
				if err := w.api.Tracker().Delete(v1.SchemeGroupVersion.WithResource("pods"), "default", "gone"); err != nil {
					t.Fatal(err)
				}
				w.apiDown.Store(true)
				for _, op := range []string{"RunPodSandbox", "CreateContainer", "StartContainer", "StopContainer", "StopPodSandbox"} {
					w.runtime.Delay(op, 20*time.Millisecond)
				}
				w.start()
				w.files()
				time.Sleep(time.Duration(ms) * time.Millisecond)
				w.stop()
				if again {
					w.reboot("db", "gone", "ends")
				}
				w.start()
				w.files()
				settle()
				for _, name := range []string{"db", "gone", "ends"} {
					if n := w.running(name); n != 1 {
						t.Errorf("died after %d ms, again %v: of %s there run %d containers", ms, again, name, n)
					}
				}
				before := w.container("db")

				w.apiDown.Store(false)
				time.Sleep(30 * time.Second)
				settle()
				if after := w.container("db"); after != before || w.running("db") != 1 {
					t.Errorf("died after %d ms, again %v: the container is %s, before the API was back %s", ms, again, after, before)
				}
				if got := w.get("db"); got.UID != "a" || got.Status.Phase != v1.PodRunning {
					t.Errorf("died after %d ms, again %v: the API has %s", ms, again, w.state("db"))
				}
				w.nothingLeft("gone", "ends")
			})
		}
	}
}
