package succession

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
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

// A fakeNode is the kubelet and the API around a Gate. All of its containers exit at stopAt.
type fakeNode struct {
	t        *testing.T
	gate     *Gate
	workers  []lifecycle.Info
	desired  []*v1.Pod
	observed []observed.Pod
	records  map[types.UID]map[string]string
	stopAt   time.Time

	unsynced bool
	removed  string // the workload that the API is removing
	apiErr   error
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
		Replaces: func(_ context.Context, _, old Writer) (bool, error) {
			return old.Workload.Name == n.removed && time.Now().Before(n.stopAt), n.apiErr
		},
		Recorder: &record.FakeRecorder{},
		Log:      slog.New(slog.DiscardHandler),
	})
	return n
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

// run adds running pods.
func (n *fakeNode) run(pods ...*v1.Pod) {
	for _, pod := range pods {
		n.add(pod)
		if err := n.gate.Wait(n.t.Context(), pod, n.status(pod.UID)); err != nil {
			n.t.Fatal(err)
		}
	}
}

// terminate adds running pods, of which the first then terminates.
func (n *fakeNode) terminate(pods ...*v1.Pod) {
	n.run(pods...)
	n.workers[len(n.workers)-len(pods)].State = lifecycle.Terminating
}

// orphan adds a pod that only the runtime knows.
func (n *fakeNode) orphan(pod *v1.Pod) {
	n.observed = append(n.observed, observed.Pod{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Source: staticpod.SourceAPI})
	n.records[pod.UID] = Annotate(nil, pod)
}

func TestWait(t *testing.T) {
	old, neighbour := podOf("db-old", "/db", "/media"), podOf("player-1", "/media")
	for name, tc := range map[string]struct {
		prepare func(*fakeNode)
		want    time.Duration
	}{
		"deleted predecessor":      {func(n *fakeNode) { n.terminate(old) }, shutdown},
		"explicit rolling update":  {func(n *fakeNode) { n.run(old) }, 0},
		"other data":               {func(n *fakeNode) { n.terminate(podOf("db-old", "/other")) }, 0},
		"replicas share all data":  {func(n *fakeNode) { n.terminate(old, podOf("db-2", "/db", "/media")) }, 0},
		"replicas share some data": {func(n *fakeNode) { n.terminate(old, podOf("db-2", "/db2", "/media")) }, shutdown},
		"a replica waits too":      {func(n *fakeNode) { n.terminate(old); n.add(podOf("db-2", "/db", "/media")) }, shutdown},
		"forced deletion":          {func(n *fakeNode) { n.orphan(old) }, shutdown},
		"orphan without a record":  {func(n *fakeNode) { n.orphan(old); clear(n.records) }, shutdown},
		"orphaned neighbour":       {func(n *fakeNode) { n.orphan(neighbour) }, 0},
		"stuck neighbour":          {func(n *fakeNode) { n.terminate(neighbour) }, 0},
		"removed neighbour":        {func(n *fakeNode) { n.terminate(neighbour, old); n.removed = "player" }, 0},
		"rename":                   {func(n *fakeNode) { n.run(podOf("pg-1", "/db")); n.removed = "pg" }, shutdown},
		"orphan of a rename":       {func(n *fakeNode) { n.orphan(podOf("pg-1", "/db")); n.removed = "pg" }, shutdown},
		"removed static pod":       {func(n *fakeNode) { n.terminate(asStatic(podOf("pg", "/db"))) }, shutdown},
		"unreadable source":        {func(n *fakeNode) { n.orphan(asStatic(podOf("pg", "/db"))); n.unsynced = true }, errorTimeout},
		"API down":                 {func(n *fakeNode) { n.run(neighbour); n.apiErr = errors.New("down") }, errorTimeout},
		"API down at a deletion":   {func(n *fakeNode) { n.run(neighbour); n.terminate(old); n.apiErr = errors.New("down") }, shutdown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeNode(t)
				tc.prepare(n)
				pod := podOf("db-new", "/db", "/media")
				n.add(pod)

				began := time.Now()
				if err := n.gate.Wait(t.Context(), pod, nil); err != nil {
					t.Fatal(err)
				}
				if got := time.Since(began); (got - tc.want).Abs() > maxBackoff {
					t.Errorf("waited %v, want %v", got, tc.want)
				}
			})
		})
	}
}

func TestLongWaitIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode(t)
		n.terminate(podOf("db-old", "/db"))
		pod := podOf("db-new", "/db")
		n.add(pod)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- n.gate.Wait(ctx, pod, nil) }()

		synctest.Wait()
		if got := n.gate.Problems(); len(got) > 0 {
			t.Errorf("at once: got %v, want none", got)
		}
		time.Sleep(quietTime)
		const want = "waiting until pod ns/db-old has stopped, because it can still write hostPath /db"
		if got := n.gate.Problems(); len(got) != 1 || got[0].Message != want {
			t.Errorf("got %v, want %q", got, want)
		}
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) || len(n.gate.Problems()) > 0 {
			t.Errorf("after the cancellation: got %v and the problems %v", err, n.gate.Problems())
		}
	})
}
