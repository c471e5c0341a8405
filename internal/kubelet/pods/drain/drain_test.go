package drain

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A slowStopper records the order in which it stops priorities, and whether two of them overlapped.
type slowStopper struct {
	mu      sync.Mutex
	order   []string
	now     map[int32]int
	overlap atomic.Bool
	twins   chan struct{} // a rendezvous of two pods
}

func (s *slowStopper) SyncTerminating(_ context.Context, pod *v1.Pod, _ *observed.Status, _ *int64) error {
	s.mu.Lock()
	s.order = append(s.order, pod.Spec.PriorityClassName)
	s.now[priority(pod)]++
	if len(s.now) > 1 {
		s.overlap.Store(true)
	}
	s.mu.Unlock()
	if pod.Spec.PriorityClassName == "" {
		select { // the pods of one group stop concurrently: each waits for the other
		case s.twins <- struct{}{}:
		case <-s.twins:
		}
	}
	s.mu.Lock()
	s.now[priority(pod)]--
	if s.now[priority(pod)] == 0 {
		delete(s.now, priority(pod))
	}
	s.mu.Unlock()
	return nil
}

// TestStopOrder checks that static pods without a priority class stop first and node-critical ones
// last, each group after the previous one has finished.
func TestStopOrder(t *testing.T) {
	runtime := crifake.Start(t)
	var desired []*v1.Pod
	for name, class := range map[string]string{"a": "system-node-critical", "b": "", "c": "system-cluster-critical", "d": ""} {
		pod, err := staticpod.New(&v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}, Spec: v1.PodSpec{PriorityClassName: class},
		}, []byte("{}"), "n1", staticpod.SourceFile)
		if err != nil {
			t.Fatal(err)
		}
		desired = append(desired, pod)
		_, err = runtimeapi.NewRuntimeServiceClient(runtime.Conn()).RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{
			Config: &runtimeapi.PodSandboxConfig{
				Metadata: &runtimeapi.PodSandboxMetadata{Name: pod.Name, Namespace: pod.Namespace, Uid: name},
				Labels: map[string]string{
					"io.kubernetes.pod.name": pod.Name, "io.kubernetes.pod.namespace": pod.Namespace, "io.kubernetes.pod.uid": name,
				},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	stopper := &slowStopper{now: map[int32]int{}, twins: make(chan struct{})}
	d := Drainer{Runtime: cri.New(runtime.Conn(), cri.Config{}), Syncer: stopper, Desired: desired}
	d.Mark = func(*observed.Status) error { return errors.New("disk full") } // must prevent no stop
	if err := d.Stop(t.Context(), func(string) {}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"", "", "system-cluster-critical", "system-node-critical"}; !slices.Equal(stopper.order, want) {
		t.Errorf("stopped %q, want %q", stopper.order, want)
	}
	if stopper.overlap.Load() {
		t.Error("a group started to stop before the previous one had finished")
	}
}

// A onePodNode is a runtime with one running pod, and a syncer that records that pod's grace period.
type onePodNode struct {
	runtime

	grace time.Duration
}

func (*onePodNode) Pods(context.Context) ([]observed.Pod, error) {
	return []observed.Pod{{UID: "db", Namespace: "default", Name: "db", Containers: []observed.Container{{State: observed.Running}}}}, nil
}

func (n *onePodNode) Inspect(context.Context, types.UID) (*observed.Status, error) {
	status := &observed.Status{Containers: make([]observed.ContainerStatus, 1)}
	status.Containers[0].Grace = new(n.grace)
	return status, nil
}

func (n *onePodNode) SyncTerminating(_ context.Context, _ *v1.Pod, _ *observed.Status, grace *int64) error {
	n.grace = time.Duration(*grace) * time.Second
	return nil
}

func (n *onePodNode) stopOrphan(_ context.Context, status *observed.Status) error {
	n.grace = *status.Containers[0].Grace
	return nil
}

func TestStopWithoutDeadlineLimitsGracePeriod(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		name        string
		orphan      bool
		grace, want time.Duration
	}{
		{"half an hour", false, 30 * time.Minute, 30 * time.Minute},
		{"a year", false, year, time.Hour},
		{"a year without a spec", true, year, time.Hour},
	} {
		t.Run(c.name, func(t *testing.T) {
			node := &onePodNode{grace: c.grace}
			d := Drainer{Runtime: node, Syncer: node, StopOrphan: node.stopOrphan, Mark: func(*observed.Status) error { return nil }}
			wantLines := []string{"stopping pod default/db"}
			if !c.orphan {
				d.Desired = []*v1.Pod{{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db", UID: "db"},
					Spec:       v1.PodSpec{TerminationGracePeriodSeconds: new(int64(c.grace.Seconds()))},
				}}
				wantLines = append(wantLines, "waiting up to "+c.want.String()+" for pod default/db")
			}

			var lines []string
			if err := d.Stop(t.Context(), func(line string) { lines = append(lines, line) }); err != nil {
				t.Fatal(err)
			}
			if node.grace != c.want {
				t.Errorf("got a grace period of %v, want %v", node.grace, c.want)
			}
			if !slices.Equal(lines, wantLines) {
				t.Errorf("got progress %q, want %q", lines, wantLines)
			}
		})
	}
}

func priority(pod *v1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}
