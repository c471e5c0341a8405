package succession

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// podOf returns the pod WORKLOAD-SUFFIX, which writes host directories.
func podOf(name string, dirs ...string) *v1.Pod {
	owner, _, _ := strings.Cut(name, "-")
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "ns", Name: name, UID: types.UID(name),
		OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: owner, Controller: new(true)}},
	}}
	for _, dir := range dirs {
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: dir, VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: dir}}})
		pod.Spec.Containers = append(pod.Spec.Containers, v1.Container{VolumeMounts: []v1.VolumeMount{{Name: dir}}})
	}
	return pod
}

func asStatic(pod *v1.Pod) *v1.Pod {
	pod.OwnerReferences = nil
	pod.Annotations = map[string]string{"kubernetes.io/config.source": "file"}
	return pod
}

// A fakeNode is the kubelet around a Gate, and a Policy by which a pod waits for each other pod that has started.
// All of its containers exit at stopAt.
type fakeNode struct {
	t        *testing.T
	gate     *Gate
	workers  []lifecycle.Info
	desired  []*v1.Pod
	observed []observed.Pod
	records  map[types.UID]map[string]string
	stopAt   time.Time
	// heldUntil is the end of a hold of all workloads.
	heldUntil time.Time

	unsynced bool
	lasting  bool
	apiErr   error
	dirs     poddata.Directories
	starts   atomic.Int32
}

const shutdown = 10 * time.Minute

func newFakeNode(t *testing.T) *fakeNode {
	n := &fakeNode{t: t, records: map[types.UID]map[string]string{}, stopAt: time.Now().Add(shutdown)}
	n.gate = New(Config{
		Desired:  func() []*v1.Pod { return n.desired },
		Synced:   func() bool { return !n.unsynced },
		Workers:  func() []lifecycle.Info { return n.workers },
		Observed: func() []observed.Pod { return n.observed },
		Inspect:  func(_ context.Context, uid types.UID) (*observed.Status, error) { return n.status(uid), nil },
		Policy:   n,
		IsHeld:   func(context.Context, workload.Key) (bool, error) { return time.Now().Before(n.heldUntil), nil },
		Recorder: &record.FakeRecorder{},
		Log:      slog.New(slog.DiscardHandler),
	})
	return n
}

func (n *fakeNode) Directories(context.Context) (poddata.Directories, error) { return n.dirs, n.apiErr }
func (n *fakeNode) Started(context.Context, Writer)                          { n.starts.Add(1) }

func (n *fakeNode) Check(_ context.Context, c Candidate) (*Wait, error) {
	time.Sleep(time.Millisecond) // so that concurrent checks overlap
	for _, other := range c.Others {
		if other.Started && n.apiErr == nil && time.Now().Before(n.stopAt) {
			return &Wait{Message: "waiting for " + other.Name, Lasting: n.lasting, Severity: health.Error}, nil
		}
	}
	return nil, n.apiErr
}

func (n *fakeNode) status(uid types.UID) *observed.Status {
	state := observed.Exited
	if time.Now().Before(n.stopAt) {
		state = observed.Running
	}
	return &observed.Status{
		Sandboxes:  []*runtimeapi.PodSandboxStatus{{Annotations: n.records[uid]}},
		Containers: []observed.ContainerStatus{{State: state}},
	}
}

func (n *fakeNode) add(pod *v1.Pod) {
	n.desired = append(n.desired, pod)
	n.workers = append(n.workers, lifecycle.Info{UID: pod.UID, Pod: pod, State: lifecycle.Syncing})
}

// run adds a running pod.
func (n *fakeNode) run(pod *v1.Pod) {
	n.add(pod)
	if _, mayStart, err := n.gate.Wait(n.t.Context(), pod, n.status(pod.UID)); !mayStart {
		n.t.Fatalf("a pod that has run must wait: %v", err)
	}
}

// orphan adds a pod that only the runtime knows.
func (n *fakeNode) orphan(pod *v1.Pod) {
	n.observed = append(n.observed, observed.Pod{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Source: staticpod.SourceAPI})
	n.records[pod.UID] = Annotate(nil, pod)
}

func TestWait(t *testing.T) {
	const never = 2 * shutdown
	old := podOf("db-old", "/db")
	onClaim := podOf("other-1", "/db")
	onClaim.Spec.Volumes[0].VolumeSource = v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	browser := podOf("browser-1", "/db")
	browser.Spec.Containers[0].Image = "browser"

	for name, tc := range map[string]struct {
		prepare func(*fakeNode)
		want    time.Duration
	}{
		"a running pod":           {func(n *fakeNode) { n.run(old) }, shutdown},
		"a pod that waits too":    {func(n *fakeNode) { n.add(old) }, 0},
		"other data":              {func(n *fakeNode) { n.run(podOf("db-old", "/other")) }, 0},
		"a pod before its resync": {func(n *fakeNode) { n.add(old); n.orphan(old) }, shutdown},
		"a pod that has ended":    {func(n *fakeNode) { n.run(old); n.workers[0].State = lifecycle.Terminated }, 0},
		"forced deletion":         {func(n *fakeNode) { n.orphan(old) }, shutdown},
		"orphan without a record": {func(n *fakeNode) { n.orphan(old); clear(n.records) }, 0},
		"unreadable source":       {func(n *fakeNode) { n.orphan(asStatic(podOf("pg", "/db"))); n.unsynced = true }, errorTimeout},
		"a claim elsewhere":       {func(n *fakeNode) { n.run(onClaim) }, 0},
		"a claim on the directory": {func(n *fakeNode) {
			n.run(onClaim)
			n.dirs = poddata.Directories{{Namespace: "ns", Name: "data"}: "hostPath /db"}
		}, shutdown},
		"API down beside another program":  {func(n *fakeNode) { n.run(browser); n.apiErr = errors.New("down") }, errorTimeout},
		"API down beside the same program": {func(n *fakeNode) { n.run(old); n.apiErr = errors.New("down") }, never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeNode(t)
				tc.prepare(n)
				pod := podOf("db-new", "/db", "/media")
				n.add(pod)

				ctx, cancel := context.WithTimeout(t.Context(), never)
				defer cancel()
				began := time.Now()
				if _, mayStart, err := n.gate.Wait(ctx, pod, nil); mayStart == (tc.want == never) {
					t.Fatalf("got %t, %v", mayStart, err)
				}
				if got := time.Since(began); (got - tc.want).Abs() > 2*maxBackoff {
					t.Errorf("waited %v, want %v", got, tc.want)
				}
			})
		})
	}
}

func TestOneOfConcurrentPodsStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode(t)
		for i := range 10 {
			n.add(podOf(fmt.Sprint("db-", i), "/db"))
		}
		ctx, cancel := context.WithTimeout(t.Context(), shutdown/2)
		defer cancel()
		var waits sync.WaitGroup
		for _, pod := range n.desired {
			waits.Go(func() { _, _, _ = n.gate.Wait(ctx, pod, nil) }) // the policy counts the starts
		}
		waits.Wait()
		if got := n.starts.Load(); got != 1 {
			t.Errorf("%d pods have started, want 1", got)
		}
	})
}

func TestLongWaitIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode(t)
		n.run(podOf("db-old", "/db"))
		pod := podOf("db-new", "/db")
		n.add(pod)
		ctx, cancel := context.WithTimeout(t.Context(), 2*quietTime)
		defer cancel()
		result := make(chan error)
		go func() {
			_, _, err := n.gate.Wait(ctx, pod, nil)
			result <- err
		}()

		time.Sleep(quietTime / 2)
		if got := n.gate.Problems(); len(got) > 0 {
			t.Errorf("at first: got %v, want none", got)
		}
		time.Sleep(quietTime)
		if got := n.gate.Problems(); len(got) != 1 || got[0].Code != health.PodNotReady {
			t.Errorf("later: got %v, want PodNotReady", got)
		}
		if err := <-result; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the error of the context", err)
		}
		n.workers[1].State = lifecycle.Terminating
		if got := n.gate.Problems(); len(got) > 0 {
			t.Errorf("after the pod's deletion: got %v, want none", got)
		}
	})
}

func TestLastingWaitShowsInTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode(t)
		n.lasting = true
		n.run(podOf("db-old", "/db"))
		pod := podOf("db-new", "/db")
		n.add(pod)

		for i, want := range []struct {
			why      reason.Wait
			mayStart bool
			problems int
		}{
			{why: reason.Wait{Reason: reason.DataInUse, Message: "waiting for db-old"}, problems: 1},
			{},
			{mayStart: true},
		} {
			why, mayStart, err := n.gate.Wait(t.Context(), pod, nil)
			if problems := n.gate.Problems(); why != want.why || mayStart != want.mayStart || err != nil || len(problems) != want.problems {
				t.Fatalf("sync %d: got %v, %t, %v and the problems %v, want %+v", i, why, mayStart, err, problems, want)
			}
		}
	})
}

func TestHeldWorkload(t *testing.T) {
	for name, tc := range map[string]struct{ runs, wantHeld bool }{"a pod that has run": {wantHeld: true}, "a pod that runs": {runs: true}} {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeNode(t)
			n.heldUntil = time.Now().Add(time.Minute)
			if !tc.runs {
				n.stopAt = time.Now()
			}
			pod := podOf("db-0", "/db")
			n.add(pod)

			published := 0
			for {
				_, mayStart, err := n.gate.Wait(t.Context(), pod, n.status(pod.UID))
				if mayStart || err != nil {
					break
				}
				published++
			}
			if wasHeld := !time.Now().Before(n.heldUntil); wasHeld != tc.wantHeld || (published == 1) != tc.wantHeld {
				t.Errorf("%s: got held %t with %d updates of its status, want held %t", name, wasHeld, published, tc.wantHeld)
			}
		})
	}
}
