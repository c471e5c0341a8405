package volumemanager

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// phaseOf returns the phase of a pod, or gone if it is unknown.
func (w *world) phaseOf(uid types.UID) phase {
	w.mu.Lock()
	defer w.mu.Unlock()
	if st := w.mu.pods[uid]; st != nil {
		return st.phase()
	}
	return phaseGone
}

// request asks for a pod to be mounted or unmounted, without waiting.
func (w *world) request(pod *v1.Pod, want intent) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if want == intentMount {
			_ = w.WaitForMount(ctx, pod)
		} else {
			_ = w.Unmount(ctx, pod.UID)
		}
	}()
	synctest.Wait()
	cancel()
	<-done
	synctest.Wait()
}

// Events move a pod through the phases in the diagram of podState. Each line of a case is one event
// and the phase after it.
func TestPhases(t *testing.T) {
	type life = [][2]string
	tests := []struct {
		name string
		life life
	}{
		{"mounted and unmounted", life{{"mount", "mounted"}, {"mount", "mounted"}, {"unmount", "gone"}}},
		{"the UID again", life{{"mount", "mounted"}, {"unmount", "gone"}, {"mount", "mounted"}, {"unmount", "gone"}}},
		{"an attempt fails", life{{"fail setUp", "gone"}, {"mount", "mounting"}, {"heal setUp", "mounted"}}},
		{"unmounting fails", life{{"mount", "mounted"}, {"fail tearDown", "mounted"}, {"unmount", "unmounting"}, {"heal tearDown", "gone"}}},
		{"taken back while it mounts", life{{"hang setUp", "gone"}, {"mount", "mounting"}, {"unmount", "unmounting"}, {"end setUp", "gone"}}},
		{"wanted again while it unmounts", life{{"mount", "mounted"}, {"hang tearDown", "mounted"}, {"unmount", "unmounting"}, {"mount", "mounting"}, {"end tearDown", "mounted"}, {"unmount", "gone"}}},
		{"wanted again and taken back while it unmounts", life{{"mount", "mounted"}, {"hang tearDown", "mounted"}, {"unmount", "unmounting"}, {"mount", "mounting"}, {"unmount", "unmounting"}, {"end tearDown", "gone"}}},
		{"another volume while it is mounted", life{{"mount", "mounted"}, {"fail setUp", "mounted"}, {"mount more", "mounting"}, {"heal setUp", "mounted"}}},
		{"found after a restart", life{{"mount", "mounted"}, {"restart", "undecided"}, {"wait", "undecided"}, {"mount", "mounted"}}},
		{"found and not wanted", life{{"mount", "mounted"}, {"restart", "undecided"}, {"unmount", "gone"}}},
		{"found and swept", life{{"mount", "mounted"}, {"restart", "undecided"}, {"sweep", "gone"}}},
		{"wanted is not swept", life{{"mount", "mounted"}, {"sweep", "mounted"}}},
		{"swept while it unmounts", life{{"mount", "mounted"}, {"fail tearDown", "mounted"}, {"unmount", "unmounting"}, {"sweep", "unmounting"}, {"heal tearDown", "gone"}}},
		{"restarted while it mounts", life{{"fail setUp", "gone"}, {"mount", "mounting"}, {"restart", "gone"}, {"sweep", "gone"}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := newDisk()
			run(t, d, func(t *testing.T, w *world) {
				hung := map[string]chan struct{}{}
				pod, more := podOf("a", emptyDir("v")), podOf("a", emptyDir("v"), emptyDir("more"))
				for i, line := range tt.life {
					event, want := line[0], line[1]
					verb, op, _ := strings.Cut(event, " ")
					switch verb {
					case "mount":
						w.request(map[string]*v1.Pod{"": pod, "more": more}[op], intentMount)
					case "unmount":
						w.request(pod, intentUnmount)
					case "sweep":
						if err := w.Sweep(t.Context(), func(types.UID) bool { return false }); err != nil {
							t.Fatal(err)
						}
					case "fail":
						d.setFail(op+" v", errors.New("no"))
						d.setFail(op+" more", errors.New("no"))
					case "heal":
						d.setFail(op+" v", nil)
						d.setFail(op+" more", nil)
						time.Sleep(2 * time.Minute)
					case "hang":
						hung[op] = make(chan struct{})
						d.hang[op+" v"] = hung[op]
					case "end":
						close(hung[op])
					case "restart":
						w.restart()
					case "wait":
						time.Sleep(time.Hour)
					default:
						t.Fatalf("no such event: %s", event)
					}
					synctest.Wait()
					if got := w.phaseOf("a"); string(got) != want {
						t.Fatalf("line %d: after %q the pod is %s, want %s", i, event, got, want)
					}
				}
				if w.phaseOf("a") == phaseGone && len(d.volumes) != 0 {
					t.Errorf("left: %v", d.volumes)
				}
			})
		})
	}
}

// A slow attempt releases its worker slot. A request made meanwhile still starts as soon as the
// attempt finishes, without another trigger.
func TestRequestDuringSlowAttempt(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		hang := make(chan struct{})
		d.hang["setUp v"] = hang
		w.request(podOf("a", emptyDir("v"), emptyDir("w")), intentMount)
		time.Sleep(2 * slowAfter)
		w.request(podOf("a"), intentUnmount)
		time.Sleep(slowAfter)
		close(hang)
		synctest.Wait()
		if got := w.phaseOf("a"); got != phaseGone {
			t.Errorf("the pod is %s", got)
		}
		w.wantSteps("setUp a v", "cleanSubPaths a", "tearDown a v") // and w was never started
	})
}

// A ReadWriteOncePod volume is exclusive until it is completely torn down, even across a restart,
// and then passes to the next pod immediately.
func TestReadWriteOncePod(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.api.setModes(v1.ReadWriteOncePod)
		a, b := podOf("a", claim("disk"), claim("same")), podOf("b", claim("disk"))
		w.mount(a)
		err := w.mountWithin(b, time.Minute)
		if err == nil || !strings.Contains(err.Error(), `volume "disk": volume uses the ReadWriteOncePod access mode and is already in use by another pod, Pod ns/pod-a`) {
			t.Errorf("err = %v", err)
		}
		w.restart()
		if err := w.mountWithin(b, time.Minute); err == nil {
			t.Error("the volume has two pods after a restart")
		}
		d.steps()
		d.setFail("tearDown pv", errors.New("busy"))
		w.request(a, intentUnmount)
		if err := w.mountWithin(b, time.Minute); err == nil {
			t.Error("the volume has a second pod before the first has let go of it")
		}
		d.setFail("tearDown pv", nil)
		began := time.Now()
		if err := w.unmountWithin("a", time.Hour); err != nil {
			t.Fatal(err)
		}
		gone := time.Since(began)
		w.mount(b)
		if took := time.Since(began) - gone; took != 0 {
			t.Errorf("the next pod had it only %v after the first was gone", took)
		}

		// With several access modes, the pod's intended one is unknown.
		w.api.setModes(v1.ReadWriteOncePod, v1.ReadWriteOnce)
		w.mount(podOf("c", claim("disk")))
	})
}

// Only one of two concurrent pods gets the volume.
func TestReadWriteOncePodAtOnce(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.api.setModes(v1.ReadWriteOncePod)
		hang := make(chan struct{})
		d.hang["setUp disk"] = hang
		w.request(podOf("a", claim("disk")), intentMount)
		w.request(podOf("b", claim("disk")), intentMount)
		close(hang)
		time.Sleep(time.Hour)
		d.mu.Lock()
		defer d.mu.Unlock()
		if len(d.volumes) != 1 {
			t.Errorf("both have it: %v", d.volumes)
		}
	})
}

// A volume is reported in use from before its setup until it is completely torn down.
func TestInUse(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		const name = "kubernetes.io/x/disk"
		resolved := func() []resolution {
			return []resolution{{id: podvolumes.ID{Kind: podvolumes.Local, Dir: "pv"}, name: "v", volume: &podvolumes.Volume{InUse: name}}}
		}
		var told [][]v1.UniqueVolumeName
		known := false
		w.cfg.InUseChanged = func() { told = append(told, w.inUseLocked()) }
		w.cfg.Reported = func(v1.UniqueVolumeName) bool { return known }

		w.mu.Lock()
		st := w.stateLocked("a")
		st.intent = intentMount
		waiting := resolved()
		w.reserveLocked(st, waiting)
		w.mu.Unlock()
		if !errors.Is(waiting[0].blocked, podvolumes.ErrWaiting) {
			t.Errorf("it is not blocked: %v", waiting[0].blocked)
		}
		if diff := cmp.Diff(w.inUse(), []v1.UniqueVolumeName{name}); diff != "" {
			t.Errorf("in use before it is mounted (-got +want):\n%s", diff)
		}

		known = true
		w.mu.Lock()
		free := resolved()
		w.reserveLocked(st, free)
		st.volumes[free[0].id] = initialState(free[0].volume)
		w.requestUnmountLocked(st)
		w.notifyInUseLocked()
		w.mu.Unlock()
		if free[0].blocked != nil {
			t.Errorf("blocked: %v", free[0].blocked)
		}
		if diff := cmp.Diff(w.inUse(), []v1.UniqueVolumeName{name}); diff != "" {
			t.Errorf("in use until it is gone (-got +want):\n%s", diff)
		}
		w.request(podOf("a"), intentUnmount)
		if got := w.inUse(); len(got) != 0 {
			t.Errorf("still in use: %v", got)
		}
		if len(told) != 2 || len(told[0]) != 1 || len(told[1]) != 0 {
			t.Errorf("told: %v", told)
		}
	})
}

// A volume is expanded after setup, once for each new size of its PersistentVolume, and again after
// a failure. The pod is not blocked meanwhile.
func TestGrow(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		w.api.setSizes("2Gi", "1Gi")
		pod := podOf("a", claim("disk"))
		w.mount(pod)
		w.wantSteps("setUp a disk", "grow a disk 2147483648")
		w.api.setSizes("3Gi", "1Gi")
		d.setFail("grow disk", errors.New("no tool"))
		w.Trigger("a")
		synctest.Wait()
		w.wantSteps("grow a disk 3221225472")
		w.mount(pod) // returns immediately, since the volume is mounted
		if got := w.Problems(); len(got) != 1 || got[0].Message != "no tool" {
			t.Errorf("faults: %v", got)
		}
		d.setFail("grow disk", nil)
		time.Sleep(time.Minute)
		w.wantSteps("grow a disk 3221225472")
		w.Trigger("a") // the claim's status is not updated yet
		synctest.Wait()
		w.api.setSizes("3Gi", "3Gi")
		w.Trigger("a")
		synctest.Wait()
		w.wantSteps()
	})
}

// A stuck operation is reported as a problem and in the pod's error, and has one attempt however
// often it is requested. The same holds for a subPath.
func TestLongOperations(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		mount, part := make(chan struct{}), make(chan struct{})
		d.hang["setUp v"], d.hang["bindSubPath part"] = mount, part
		pod := podOf("a", emptyDir("v"))
		start := time.Now()
		for range 5 {
			err := w.mountWithin(pod, 3*time.Second)
			isStuck := time.Since(start) >= stuckAfter
			if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, podvolumes.ErrInProgress) == isStuck {
				t.Errorf("err = %v", err)
			}
		}
		const long = `set up volume "v": operation is taking long: the underlying disk or server may be unresponsive`
		if err := w.mountWithin(pod, time.Second); err == nil || err.Error() != long {
			t.Errorf("err = %v", err)
		}
		if got := w.Problems(); len(got) != 1 || got[0].Object.String() != "Pod ns/pod-a" || got[0].Message != long || time.Since(got[0].Since) != 16*time.Second {
			t.Errorf("faults: %+v", got)
		}
		w.wantSteps("setUp a v")
		close(mount)
		w.mount(pod)
		if got := w.Problems(); len(got) != 0 {
			t.Errorf("faults: %+v", got)
		}

		spec := podvolumes.SubPath{PodUID: "a", Container: "app", Volume: "v", Path: "part"}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 2 { // on the second call, ctx is already done
			if _, err := w.SubPath(ctx, spec); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), `subPath "part" of volume "v": operation is taking long`) {
				t.Errorf("err = %v", err)
			}
		}
		if got := w.Problems(); len(got) != 1 || !strings.HasPrefix(got[0].Message, `subPath "part" of volume "v"`) {
			t.Errorf("faults: %+v", got)
		}
		w.request(pod, intentUnmount)
		w.wantSteps("bindSubPath a part") // only once, and the volume is not unmounted under it
		if _, err := w.SubPath(t.Context(), spec); err == nil {
			t.Error("a subPath for a pod that goes")
		}
		close(part)
		synctest.Wait()
		if got := w.phaseOf("a"); got != phaseGone || len(d.parts) != 0 {
			t.Errorf("the pod is %s, its bindings %v", got, d.parts)
		}
	})
}

func TestTeardownFailsOnlyWithoutProgress(t *testing.T) {
	d := newDisk()
	d.files = 60
	run(t, d, func(t *testing.T, w *world) {
		hang := make(chan struct{})
		defer close(hang)
		d.hang["tearDown v"] = hang
		pod := podOf("a", emptyDir("v"))
		w.mount(pod)
		w.request(pod, intentUnmount)

		time.Sleep(time.Minute)
		if got := w.Problems(); len(got) != 0 {
			t.Errorf("while files are removed: got %+v", got)
		}
		time.Sleep(stuckAfter)
		if got := w.Problems(); len(got) != 1 || got[0].Object.String() != "Pod ns/pod-a" {
			t.Errorf("got %+v, want a problem that names the pod", got)
		}
	})
}

// On shutdown, the manager reports hung operations and rolls nothing back.
func TestStopsWhileSomethingHangs(t *testing.T) {
	d := newDisk()
	run(t, d, func(t *testing.T, w *world) {
		hang := make(chan struct{})
		d.hang["setUp v"] = hang
		w.mount(podOf("b", emptyDir("w")))
		w.request(podOf("a", emptyDir("v"), emptyDir("more")), intentMount)
		d.steps()
		err := w.stop()
		if err == nil || !strings.Contains(err.Error(), `Pod ns/pod-a: set up volume "v"`) {
			t.Errorf("err = %v", err)
		}
		close(hang)
		synctest.Wait()
		w.wantSteps() // neither the remaining steps nor a rollback
		if len(d.volumes) != 2 {
			t.Errorf("have %v", d.volumes)
		}
	})
}
