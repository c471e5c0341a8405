package volumemanager

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

const csiDriver = "disks.example.com"

var errDriver = errors.New("the driver has failed")

func TestFailedSetUpPreventsDetach(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.api.driver = csiDriver
		w.disk.setFail("setUp disk", errDriver)
		w.disk.setFail("tearDown pv", errDriver)
		w.request(podOf("a", claim("disk")), intentMount)
		w.request(podOf("a"), intentUnmount)
		if got := w.inUse(); len(got) != 1 {
			t.Errorf("in use: %v, want the volume that may be staged", got)
		}
	})
}

func TestPodReturnsAfterFailedTearDown(t *testing.T) {
	run(t, newDisk(), func(_ *testing.T, w *world) {
		pod := podOf("a", claim("disk"))
		w.mount(pod)
		w.disk.setFail("tearDown pv", errDriver)
		w.request(pod, intentUnmount)
		w.disk.steps()
		w.mount(pod)
		w.wantSteps("setUp a disk")
	})
}

// lostMounts is a host on which another process has unmounted every volume.
type lostMounts struct{ mounter }

func (lostMounts) Mounted(types.UID, podvolumes.ID) bool { return false }

func TestPodWaitsForLostMount(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.api.driver = csiDriver
		pod := podOf("a", claim("disk"))
		w.mount(pod)
		w.disk.setFail("setUp disk", errDriver)
		w.mount(pod) // An intact mount needs no driver.

		w.cfg.Mounts = lostMounts{w.disk}
		if err := w.mountWithin(pod, time.Second); !errors.Is(err, errDriver) {
			t.Errorf("got %v, want the driver's error", err)
		}
		w.disk.setFail("setUp disk", nil)
		w.mount(pod)
	})
}

func TestDriverEndsBackoff(t *testing.T) {
	run(t, newDisk(), func(_ *testing.T, w *world) {
		w.api.driver = csiDriver
		for _, step := range []struct {
			intent intent
			fails  string
			want   []string
		}{
			{intentMount, "setUp disk", []string{"setUp a disk"}},
			{intentUnmount, "tearDown pv", []string{"cleanSubPaths a", "tearDown a pv"}},
		} {
			w.disk.setFail(step.fails, errDriver)
			w.request(podOf("a", claim("disk")), step.intent)
			time.Sleep(10 * time.Minute)
			w.disk.setFail(step.fails, nil)
			w.disk.steps()
			w.RetryCSI()
			synctest.Wait()
			w.wantSteps(step.want...)
		}
	})
}

// Another node has expanded the volume and updated its claim.
func TestGrowShared(t *testing.T) {
	for name, tt := range map[string]struct {
		mode        v1.PersistentVolumeAccessMode
		annotations map[string]string
		want        []string
	}{
		"shared":       {v1.ReadWriteMany, nil, []string{"grow a disk 2147483648"}},
		"not required": {v1.ReadWriteMany, map[string]string{"volume.kubernetes.io/node-expansion-not-required": "true"}, nil},
		"not shared":   {v1.ReadWriteOnce, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, newDisk(), func(t *testing.T, w *world) {
				w.api.driver = csiDriver
				w.api.editClaim = func(c *v1.PersistentVolumeClaim) {
					c.Annotations, c.Spec.AccessModes = tt.annotations, []v1.PersistentVolumeAccessMode{tt.mode}
					c.Status.AllocatedResourceStatuses = nil
				}
				w.api.setSizes("1Gi", "1Gi")
				w.mount(podOf("a", claim("disk")))
				w.api.setSizes("2Gi", "2Gi")
				time.Sleep(5 * time.Minute)
				got := slices.DeleteFunc(w.disk.steps(), func(step string) bool { return !strings.HasPrefix(step, "grow") })
				if !slices.Equal(got, tt.want) {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}

func TestFailingVolumesAreOnlyDesired(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.api.driver = csiDriver
		w.disk.setFail("setUp disk", errDriver)
		w.request(podOf("a", claim("disk"), configMap("missing")), intentMount)
		want := `
# HELP volume_manager_total_volumes Number of volumes that are desired (desired_state_of_world) and mounted (actual_state_of_world), by plugin.
# TYPE volume_manager_total_volumes gauge
volume_manager_total_volumes{plugin_name="kubernetes.io/configmap",state="desired_state_of_world"} 1
volume_manager_total_volumes{plugin_name="kubernetes.io/csi:disks.example.com",state="desired_state_of_world"} 1
`
		if err := testutil.CollectAndCompare(collector{w.Manager}, strings.NewReader(want)); err != nil {
			t.Error(err)
		}
	})
}
