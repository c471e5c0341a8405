package volumestats

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is a fake node whose volumes report configurable usage.
type world struct {
	mu       sync.Mutex // guards the fields below
	pods     []*v1.Pod
	hidden   map[string]bool          // paths that are not mounted
	same     string                   // if set, the path of every volume
	hang     map[string]chan struct{} // paths whose measurement blocks until the channel is closed
	fail     map[string]error
	calls    []string      // measured paths, in order
	takes    time.Duration // duration of each call
	abnormal *string       // abnormal condition of every volume
	walked   time.Time     // when every volume was last walked
	log      bytes.Buffer
}

func newWorld() *world {
	return &world{hidden: map[string]bool{}, hang: map[string]chan struct{}{}, fail: map[string]error{}}
}

func pod(uid string, volumes ...string) *v1.Pod {
	p := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "pod-" + uid, UID: types.UID(uid)}}
	for _, name := range volumes {
		p.Spec.Volumes = append(p.Spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}})
		p.Spec.Containers = append(p.Spec.Containers, v1.Container{VolumeMounts: []v1.VolumeMount{{Name: name}}})
	}
	return p
}

func (w *world) set(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) Pods() []*v1.Pod {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.pods)
}

func (w *world) Paths(uid types.UID) map[string]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	paths := map[string]string{}
	for _, p := range w.pods {
		if p.UID != uid {
			continue
		}
		for _, v := range p.Spec.Volumes {
			path := fmt.Sprintf("/%s/%s", uid, v.Name)
			if w.same != "" {
				path = w.same
			}
			if !w.hidden[path] {
				paths[v.Name] = path
			}
		}
	}
	return paths
}

func (w *world) IsLost(uid types.UID, volume string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hidden[fmt.Sprintf("/%s/%s", uid, volume)]
}

func (w *world) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	w.mu.Lock()
	w.calls = append(w.calls, path)
	hang, takes := w.hang[path], w.takes
	w.mu.Unlock()
	if hang != nil {
		<-hang // ignores the context
	}
	var err error
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		if hang == nil {
			err = ctx.Err()
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		return podvolumes.Usage{}, err
	}
	used := uint64(len(path))
	return podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: &used, Abnormal: w.abnormal, Walked: w.walked}, w.fail[path]
}

func (w *world) count(path string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, c := range w.calls {
		if c == path {
			n++
		}
	}
	return n
}

func (w *world) config() Config {
	return Config{Pods: w.Pods, Paths: w, Measurer: w, Log: slog.New(slog.NewTextHandler(&w.log, nil))}
}

// run starts an Analyzer. The returned function stops it and waits for it.
func run(t *testing.T, cfg Config) (*Analyzer, func()) {
	t.Helper()
	a := New(cfg)
	ctx, cancel := context.WithCancel(t.Context())
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		if err := a.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	return a, func() {
		cancel()
		<-finished
	}
}

// advance advances the fake clock and waits for due work to finish.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
