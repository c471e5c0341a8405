package volumemanager

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func (w *world) mount(pod *v1.Pod) {
	w.t.Helper()
	if err := w.mountWithin(pod, time.Minute); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) mountWithin(pod *v1.Pod, d time.Duration) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	return w.WaitForMount(ctx, pod)
}

func (w *world) unmountWithin(uid types.UID, d time.Duration) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	return w.Unmount(ctx, uid)
}

func (w *world) wantSteps(want ...string) {
	w.t.Helper()
	if diff := cmp.Diff(w.disk.steps(), want); diff != "" {
		w.t.Errorf("steps (-got +want):\n%s", diff)
	}
}

func (w *world) wantContent(uid types.UID, kind podvolumes.Kind, name, want string) {
	w.t.Helper()
	synctest.Wait()
	if got := w.disk.content(uid, podvolumes.ID{Kind: kind, Dir: name}); got != want {
		w.t.Errorf("%s of %s holds %q, want %q", name, uid, got, want)
	}
}

func TestMountAndUnmount(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.api.set("cm", "1")
		pod := podOf("a", emptyDir("data"), configMap("cm"), claim("disk"), claim("same"))
		w.mount(pod)
		w.wantSteps("setUp a data", "setUp a cm", "setUp a disk", "setUp a same")
		want := map[string]string{
			"data": "/pods/a/kubernetes.io~empty-dir/data", "cm": "/pods/a/kubernetes.io~configmap/cm",
			"disk": "/pods/a/kubernetes.io~local-volume/pv", "same": "/pods/a/kubernetes.io~local-volume/pv",
		}
		if diff := cmp.Diff(w.Paths("a"), want); diff != "" {
			t.Errorf("paths (-got +want):\n%s", diff)
		}
		w.mount(pod) // repeated on every sync, and a no-op
		w.wantSteps()
		part, err := w.SubPath(t.Context(), podvolumes.SubPath{PodUID: "a", Container: "app", Volume: "data", Path: "x"})
		if err != nil || part != "/pods/a/parts/data/app/0" {
			t.Errorf("part %s, %v", part, err)
		}
		if _, err := w.SubPath(t.Context(), podvolumes.SubPath{PodUID: "a", Container: "app", Volume: "other", Path: "x"}); err == nil {
			t.Error("a subPath of what is not mounted")
		}
		if err := w.unmountWithin("a", time.Minute); err != nil {
			t.Fatal(err)
		}
		w.wantSteps("bindSubPath a x", "cleanSubPaths a", "tearDown a cm", "tearDown a data", "tearDown a pv")
		if len(w.Paths("a"))+len(d.volumes)+len(d.parts)+len(w.api.acquired) != 0 {
			t.Errorf("left: %v %v %v %v", w.Paths("a"), d.volumes, d.parts, w.api.acquired)
		}
		if err := w.unmountWithin("a", time.Minute); err != nil {
			t.Errorf("again: %v", err)
		}
		w.mount(pod) // and once more from the start
		if len(d.volumes) != 3 {
			t.Errorf("have %v", d.volumes)
		}
	})
}

func TestPodWithoutVolumes(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.mount(podOf("a"))
		if !w.api.acquired["a"] {
			t.Error("its objects are not held")
		}
		if err := w.unmountWithin("a", time.Second); err != nil {
			t.Error(err)
		}
	})
}

// A volume that no container uses is skipped until an ephemeral container mounts it.
func TestUnusedVolume(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		pod := podOf("a")
		pod.Spec.Volumes = []v1.Volume{configMap("cm"), claim("disk")}
		w.mount(pod)
		w.wantSteps()

		debugged := pod.DeepCopy()
		debugged.Spec.EphemeralContainers = make([]v1.EphemeralContainer, 1)
		debugged.Spec.EphemeralContainers[0].VolumeMounts = []v1.VolumeMount{{Name: "cm"}}
		if err := w.mountWithin(debugged, time.Second); !errors.Is(err, podvolumes.ErrWaiting) {
			t.Errorf("without the ConfigMap: got %v, want a wait", err)
		}
		w.api.set("cm", "1")
		w.mount(debugged)
		w.wantSteps("setUp a cm")
	})
}

// A transient rejection, such as of a token for a pod that the API server's caches have not seen
// yet, is retried quickly without a trigger.
func TestTransientRejection(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		time.AfterFunc(50*time.Millisecond, func() { w.api.setQuietly("cm", "1") })
		if err := w.mountWithin(podOf("a", configMap("cm")), 200*time.Millisecond); err != nil {
			t.Error(err)
		}
	})
}

// A pod waits for a missing object, names it, and proceeds once it exists.
func TestWaitsForObject(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		pod := podOf("a", emptyDir("data"), configMap("cm"))
		err := w.mountWithin(pod, 2*time.Second)
		if !errors.Is(err, podvolumes.ErrWaiting) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), `waiting for ConfigMap ns/cm (volume "cm"): not found`) {
			t.Errorf("err = %v", err)
		}
		if diff := cmp.Diff(w.Paths("a"), map[string]string{"data": "/pods/a/kubernetes.io~empty-dir/data"}); diff != "" {
			t.Errorf("paths (-got +want):\n%s", diff)
		}
		time.Sleep(time.Hour)
		done := make(chan time.Duration)
		go func() {
			start := time.Now()
			if err := w.mountWithin(pod, time.Hour); err != nil {
				t.Error(err)
			}
			done <- time.Since(start)
		}()
		synctest.Wait()
		w.api.set("cm", "1")
		if took := <-done; took != 0 {
			t.Errorf("went on %v after the object appeared", took)
		}
	})
}

func TestLiveUpdate(t *testing.T) {
	run(t, newDisk(), func(_ *testing.T, w *world) {
		w.api.set("cm", "1")
		pod := podOf("a", configMap("cm"), label("info"))
		w.mount(pod)
		w.api.set("cm", "2")
		w.wantContent("a", podvolumes.ConfigMap, "cm", "k=2")

		labelled := pod.DeepCopy()
		labelled.Labels = map[string]string{"l": "x"}
		w.mount(labelled)
		w.wantContent("a", podvolumes.DownwardAPI, "info", "l=x")

		// A deleted or unreadable ConfigMap leaves the content unchanged.
		w.api.set("cm", "")
		w.wantContent("a", podvolumes.ConfigMap, "cm", "k=2")
		w.mount(labelled)
		w.api.setDown(errors.New("away"))
		time.Sleep(time.Hour)
		w.wantContent("a", podvolumes.ConfigMap, "cm", "k=2")
		w.api.setDown(nil)
		w.api.setQuietly("cm", "3")
		time.Sleep(2 * time.Minute)
		w.wantContent("a", podvolumes.ConfigMap, "cm", "k=3")
	})
}

// Volumes mounted before a restart are left unchanged, even while the API server is down. Nothing
// is mounted twice, and orphans are removed once all pods are known.
func TestRestart(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.api.set("cm", "1")
		a, b := podOf("a", emptyDir("data"), configMap("cm"), claim("disk")), podOf("b", emptyDir("data"))
		w.mount(a)
		w.mount(b)
		w.disk.steps()

		w.restart()
		time.Sleep(time.Hour)
		w.wantSteps() // no request has been made yet
		w.api.setDown(errors.New("away"))
		w.mount(a)
		w.wantSteps("setUp a data")
		if len(w.Paths("a")) != 3 {
			t.Errorf("paths: %v", w.Paths("a"))
		}
		w.wantContent("a", podvolumes.ConfigMap, "cm", "k=1")

		if err := w.Sweep(t.Context(), func(uid types.UID) bool { return uid == "a" }); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := slices.Collect(maps.Keys(d.pods)); !slices.Equal(got, []types.UID{"a"}) || len(d.volumes) != 3 {
			t.Errorf("left: %v %v", got, d.volumes)
		}
	})
}

// The empty mount point of a volume is neither mounted into a container nor measured.
func TestUnmountedVolumeHasNoPath(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		pod := podOf("a", claim("disk"))
		w.mount(pod)
		d.unmount(w.Paths("a")["disk"])
		if !w.IsLost("a", "disk") {
			t.Error("the unmounted volume is not lost")
		}

		w.restart()
		d.setFail("setUp disk", errors.New("no such device"))
		if err := w.mountWithin(pod, time.Minute); err == nil {
			t.Fatal("the volume was mounted without its disk")
		}
		if got := w.Paths("a"); len(got) != 0 {
			t.Errorf("without the disk: got paths %v, want none", got)
		}

		d.setFail("setUp disk", nil)
		if err := w.mountWithin(pod, 5*time.Minute); err != nil {
			t.Fatal(err)
		}
		if got := w.Paths("a"); len(got) != 1 || w.IsLost("a", "disk") {
			t.Errorf("with the disk: got paths %v and lost: %t, want one path", got, w.IsLost("a", "disk"))
		}
	})
}

func TestUnmountAfterRestart(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.mount(podOf("a", emptyDir("data")))
		w.restart()
		if err := w.unmountWithin("a", time.Second); err != nil || len(d.volumes) != 0 {
			t.Errorf("%v, left %v", err, d.volumes)
		}
	})
}

func TestFailuresAreRetried(t *testing.T) {
	d := newDisk()
	full := errors.New("disk full")
	run(t, d, func(t *testing.T, w *world) {
		d.setFail("setUp data", full)
		pod := podOf("a", emptyDir("data"), emptyDir("more"))
		if err := w.mountWithin(pod, time.Minute); !errors.Is(err, full) || errors.Is(err, podvolumes.ErrWaiting) {
			t.Errorf("err = %v", err)
		}
		if got := w.Problems(); len(got) != 1 || got[0].Object.String() != "Pod ns/pod-a" || !strings.Contains(got[0].Message, "disk full") || time.Since(got[0].Since) != time.Minute {
			t.Errorf("faults: %+v", got)
		}
		tries := 0
		for _, step := range w.disk.steps() {
			if step == "setUp a data" {
				tries++
			}
		}
		if tries < 3 || tries > 10 {
			t.Errorf("%d attempts in a minute", tries)
		}
		d.setFail("setUp data", nil)
		if err := w.mountWithin(pod, 2*time.Minute); err != nil {
			t.Error(err)
		}
		if got := w.Problems(); len(got) != 0 {
			t.Errorf("faults: %+v", got)
		}

		busy := errors.New("busy")
		w.disk.steps()
		d.setFail("tearDown data", busy)
		if err := w.unmountWithin("a", 100*time.Millisecond); !errors.Is(err, busy) {
			t.Errorf("err = %v", err)
		}
		w.wantSteps("cleanSubPaths a", "tearDown a data", "tearDown a more")
		d.setFail("tearDown data", nil)
		if err := w.unmountWithin("a", time.Minute); err != nil {
			t.Error(err)
		}
		w.wantSteps("cleanSubPaths a", "tearDown a data")
	})
}

// A subPath that cannot be unmounted blocks its volume's teardown. The pod's directory is removed
// last.
func TestTearDownOrder(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.mount(podOf("a", emptyDir("data")))
		w.restart()
		w.disk.steps()
		d.setFail("cleanSubPaths", errors.New("busy"))
		nobody := func(types.UID) bool { return false }
		for range 10 {
			if err := w.Sweep(t.Context(), nobody); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		w.wantSteps("cleanSubPaths a") // another sweep does not bypass the backoff
		d.setFail("cleanSubPaths", nil)
		d.setFail("tearDown data", errors.New("busy"))
		time.Sleep(firstRetry) // the second attempt is due by now, and the third is not
		w.wantSteps("cleanSubPaths a", "tearDown a data")
		d.setFail("tearDown data", nil)
		time.Sleep(time.Minute)
		w.wantSteps("cleanSubPaths a", "tearDown a data", "removePod a")
	})
}

// A hung mount blocks only its own pod, and releases its worker slot after a while.
func TestHangingMount(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		release := make(chan struct{})
		d.hang["setUp dead"] = release
		for i := range 2 { // one per worker slot
			if err := w.mountWithin(podOf(types.UID(fmt.Sprint("dead", i)), emptyDir("dead")), time.Millisecond); err == nil {
				t.Error("mounted")
			}
		}
		if err := w.mountWithin(podOf("a", emptyDir("data")), 6*time.Second); err != nil {
			t.Errorf("another pod: %v", err)
		}
		if err := w.stop(); err == nil || !strings.Contains(err.Error(), `Pod ns/pod-dead0: set up volume "dead"; Pod ns/pod-dead1: set up volume "dead"`) {
			t.Errorf("err = %v", err)
		}
		close(release)
		synctest.Wait()
	})
}

// A slow CSI driver delays neither the pod's other CSI volumes nor its built-in ones.
func TestSlowDriver(t *testing.T) {
	d := newDisk()
	d.concurrent = true
	run(t, d, func(t *testing.T, w *world) {
		release := make(chan struct{})
		d.hang["setUp slow"] = release
		pod := podOf("a", inlineCSI("slow"), inlineCSI("fast"), emptyDir("data"))
		if err := w.mountWithin(pod, time.Minute); err == nil || !strings.Contains(err.Error(), `set up volume "slow": operation is taking long`) {
			t.Errorf("err = %v", err)
		}
		if diff := cmp.Diff(slices.Sorted(maps.Keys(w.Paths("a"))), []string{"data", "fast"}); diff != "" {
			t.Errorf("mounted volumes (-got +want):\n%s", diff)
		}
		close(release)
		w.mount(pod)
	})
}

func TestGroups(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.api.annotations = map[string]string{"pv.beta.kubernetes.io/gid": "1234"}
		pod := podOf("a", emptyDir("data"), claim("disk"))
		for _, when := range []string{"at first", "after a restart"} {
			w.mount(pod)
			if got := w.Groups("a"); !slices.Equal(got, []int64{1234}) {
				t.Errorf("%s: got %v, want [1234]", when, got)
			}
			w.restart()
		}
	})
}

// An expansion that no resizer waits for is attempted, but its failure does not block the pod.
func TestOptionalGrowth(t *testing.T) {
	d := newDisk()
	run(t, d, func(_ *testing.T, w *world) {
		w.api.setSizes("2Gi", "1Gi")
		w.api.editClaim = func(c *v1.PersistentVolumeClaim) { c.Status.AllocatedResourceStatuses = nil }
		d.setFail("grow disk", errors.New("no tool"))
		w.mount(podOf("a", claim("disk")))
		w.wantSteps("setUp a disk", "grow a disk 2147483648")
		w.Trigger("a")
		synctest.Wait()
		w.wantSteps("grow a disk 2147483648")
	})
}

func TestParallel(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		release := make(chan struct{})
		d.hang["setUp data"] = release
		done := make(chan error, 5)
		for i := range 5 {
			go func() { done <- w.mountWithin(podOf(types.UID(fmt.Sprint(i)), emptyDir("data")), time.Minute) }()
		}
		synctest.Wait()
		close(release)
		for range 5 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if d.peak != 2 {
			t.Errorf("%d pods at once, want 2", d.peak)
		}
	})
}

// A pod that is requested again during its unmount ends up mounted.
func TestRemountDuringUnmount(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		pod := podOf("a", emptyDir("data"))
		w.mount(pod)
		release := make(chan struct{})
		d.hang["tearDown data"] = release
		go func() { _ = w.unmountWithin("a", time.Second) }()
		synctest.Wait()
		done := make(chan error)
		go func() { done <- w.mountWithin(pod, time.Minute) }()
		synctest.Wait()
		close(release)
		if err := <-done; err != nil || len(d.volumes) != 1 || !w.api.acquired["a"] {
			t.Errorf("%v, have %v", err, d.volumes)
		}
		time.Sleep(time.Minute)
	})
}

func TestSweepSparesDesired(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.mount(podOf("a", emptyDir("data")))
		if err := w.Sweep(t.Context(), func(types.UID) bool { return false }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if len(d.volumes) != 1 {
			t.Error("swept from under its pod")
		}
	})
}

func TestContextWithoutRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{})
		if _, known := m.InUse(); known {
			t.Error("the volumes in use count as known before the disk was read")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for what, err := range map[string]error{"mount": m.WaitForMount(ctx, podOf("a")), "unmount": m.Unmount(ctx, "a"), "sweep": m.Sweep(ctx, nil)} {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

// After random requests, failures and restarts, exactly the desired pods' volumes exist.
func TestRandom(t *testing.T) {
	seed := testkit.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		for _, name := range []string{"c0", "c1"} {
			w.api.set(name, "0")
		}
		pods := map[types.UID]*v1.Pod{}
		for i := range 8 {
			uid := types.UID(fmt.Sprint("p", i))
			pods[uid] = podOf(uid, emptyDir("data"), configMap(fmt.Sprint("c", i%2)))
		}
		alive := map[types.UID]bool{}
		uids := slices.Sorted(maps.Keys(pods))
		for range 300 {
			uid := uids[rng.IntN(len(uids))]
			switch rng.IntN(8) {
			case 0, 1, 2:
				alive[uid] = true
				_ = w.mountWithin(pods[uid], time.Duration(rng.IntN(1000))*time.Millisecond)
			case 3, 4:
				delete(alive, uid)
				_ = w.unmountWithin(uid, time.Duration(rng.IntN(1000))*time.Millisecond)
			case 5:
				for _, op := range []string{"setUp data", "tearDown data", "cleanSubPaths"} {
					var err error
					if rng.IntN(3) == 0 {
						err = errors.New("fault")
					}
					d.setFail(op, err)
				}
			case 6:
				w.api.set(fmt.Sprint("c", rng.IntN(2)), fmt.Sprint(rng.IntN(10)))
			case 7:
				w.restart()
				for uid := range alive {
					_ = w.mountWithin(pods[uid], time.Millisecond)
				}
			}
		}
		for _, op := range []string{"setUp data", "tearDown data", "cleanSubPaths"} {
			d.setFail(op, nil)
		}
		for _, uid := range uids {
			if alive[uid] {
				w.mount(pods[uid])
			}
		}
		_ = w.Sweep(t.Context(), func(uid types.UID) bool { return alive[uid] })
		time.Sleep(10 * time.Minute)
		want := map[string]string{}
		for uid := range alive {
			name := pods[uid].Spec.Volumes[1].Name
			want[path(uid, podvolumes.ID{Kind: podvolumes.EmptyDir, Dir: "data"})] = ""
			want[path(uid, podvolumes.ID{Kind: podvolumes.ConfigMap, Dir: name})] = "k=" + w.api.values[name]
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if diff := cmp.Diff(d.volumes, want); diff != "" {
			t.Errorf("(-got +want):\n%s", diff)
		}
	})
}

func TestSubPathIsNamedAfterThePersistentVolume(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.mount(podOf("a", claim("disk")))
		got, err := w.SubPath(t.Context(), podvolumes.SubPath{PodUID: "a", Container: "app", Volume: "disk", Path: "x"})
		if want := "/pods/a/parts/pv/app/0"; err != nil || got != want {
			t.Errorf("SubPath = %q, %v; want %q", got, err, want)
		}
	})
}
