package kubelet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const worldNode = "n1"

// hostComponents do not run in a world. They wait for the kernel, which would stop simulated time, or they
// act on the usage of the host that runs the test.
var hostComponents = []string{"plugins", "devices", "pod resources", "system OOM", "log rotation", "stats", "evictions", "image GC"}

var errAway = errors.New("connection refused")

// noCgroups replaces the pods' cgroups, which only root can create.
type noCgroups struct{}

func (noCgroups) Ensure(context.Context, *v1.Pod) (string, error) { return "", nil }
func (noCgroups) CheckMemoryLimit(*v1.Pod) (bool, error)          { return false, nil }
func (noCgroups) ContainerUsage(*v1.Pod, string) (uint64, bool)   { return 0, false }
func (noCgroups) SwapUsage(*v1.Pod, string) uint64                { return 0 }
func (noCgroups) Destroy(context.Context, types.UID) error        { return nil }

// A world is an in-memory runtime and API, and a kubelet that can be stopped and started. It runs in simulated
// time. The kubelet's components are connected and ordered as in the product.
type world struct {
	t           *testing.T
	runtime     *crifake.Fake
	api         *fake.Clientset
	made        int // number of UIDs issued by the API; guarded by the API's lock
	dir         string
	checkpoints bool        // the kubelet checkpoints API pods
	apiDown     atomic.Bool // the API server is unreachable

	kubelet *Kubelet
	cancel  context.CancelFunc // stops kubelet
	done    chan error         // receives the result of kubelet's components
}

func newWorld(t *testing.T, options ...func(*world)) *world {
	w := &world{t: t, runtime: crifake.Start(t), api: fakewatch.NewClientset(), dir: t.TempDir()}
	w.runtime.AddImage("demo")
	w.api.PrependReactor("create", "*", func(a clienttesting.Action) (bool, runtime.Object, error) {
		object := a.(clienttesting.CreateAction).GetObject().(metav1.Object)
		if object.GetUID() == "" { // as a server does
			w.made++
			object.SetUID(types.UID(fmt.Sprintf("made-%d", w.made)))
		}
		return false, nil, nil
	})
	w.api.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return w.apiDown.Load(), nil, errAway
	})
	w.api.PrependWatchReactor("*", func(clienttesting.Action) (bool, watch.Interface, error) {
		return w.apiDown.Load(), nil, errAway
	})
	for _, option := range options {
		option(w)
	}
	w.runtime.SetEvents(true)
	w.start()
	t.Cleanup(w.stop)
	return w
}

func (w *world) start() {
	cfg := Config{
		NodeName: worldNode, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		Dir: w.dir, LogDir: filepath.Join(w.dir, "logs"), CgroupParent: "/holdfast-test-absent",
		Client: kubeapitest.Client(w.api), ServiceHost: "192.0.2.1", ServicePort: "6443", ResolvConf: new(""),
		Metrics: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	}
	if w.checkpoints {
		cfg.Checkpoint = &Checkpoint{Dir: filepath.Join(w.dir, "checkpoint")}
	}
	env, err := newEnv(cfg, newRuntimeGroup(&cfg, w.runtime.Conn(), nil))
	testkit.Must(w.t, err)
	resources, err := newResourceGroup(env)
	testkit.Must(w.t, err)
	resources.podCgroups = noCgroups{}
	w.kubelet, err = assemble(env, resources)
	testkit.Must(w.t, err)

	var components rungroup.Group
	w.kubelet.listComponents(func(name string, run func(context.Context) error) {
		if !slices.Contains(hostComponents, name) {
			components.Add(name, run)
		}
	})
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel, w.done = cancel, make(chan error, 1)
	go func() { w.done <- components.Run(ctx) }()
}

func (w *world) stop() {
	w.cancel()
	if err := <-w.done; err != nil {
		w.t.Errorf("agent: %v", err)
	}
}

func pod(uid, name string, options ...func(*v1.Pod)) *v1.Pod {
	p := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(uid)},
		Spec: v1.PodSpec{
			NodeName: worldNode, RestartPolicy: v1.RestartPolicyAlways, TerminationGracePeriodSeconds: new(int64(5)),
			Containers: []v1.Container{{
				Name: "c", Image: "demo", ImagePullPolicy: v1.PullIfNotPresent,
				TerminationMessagePath: "/dev/termination-log", TerminationMessagePolicy: v1.TerminationMessageReadFile,
			}},
		},
	}
	for _, option := range options {
		option(p)
	}
	return p
}

func static(p *v1.Pod) {
	p.Annotations = map[string]string{"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": string(p.UID)}
}

func never(p *v1.Pod) { p.Spec.RestartPolicy = v1.RestartPolicyNever }

// settle advances time enough for immediate work and for periodic work.
func settle() { time.Sleep(3 * time.Second); synctest.Wait() }

func (w *world) get(name string) *v1.Pod {
	w.t.Helper()
	p, err := w.api.CoreV1().Pods("default").Get(w.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return p
}

func (w *world) exists(name string) bool {
	_, err := w.api.CoreV1().Pods("default").Get(w.t.Context(), name, metav1.GetOptions{})
	return err == nil
}

func (w *world) create(p *v1.Pod) {
	w.t.Helper()
	if _, err := w.api.CoreV1().Pods("default").Create(w.t.Context(), p, metav1.CreateOptions{}); err != nil {
		w.t.Fatal(err)
	}
}

// delete marks a pod for graceful deletion, as the API server does.
func (w *world) delete(name string) {
	w.t.Helper()
	p := w.get(name)
	p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &metav1.Time{Time: time.Now()}, new(int64(5))
	if _, err := w.api.CoreV1().Pods("default").Update(w.t.Context(), p, metav1.UpdateOptions{}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) files(pods ...*v1.Pod) {
	w.kubelet.pods.loop.Deliver(w.t.Context(), desired.Delivery{Source: "file", Pods: pods})
}

// state formats a pod's API status: phase, readiness, restarts, container.
func (w *world) state(name string) string {
	w.t.Helper()
	p := w.get(name)
	words := []string{string(p.Status.Phase)}
	for _, c := range p.Status.Conditions {
		if c.Type == v1.PodReady && c.Status == v1.ConditionTrue {
			words = append(words, "ready")
		}
	}
	for _, c := range p.Status.ContainerStatuses {
		words = append(words, fmt.Sprintf("restarts=%d", c.RestartCount))
	}
	return strings.Join(words, " ")
}

func (w *world) container(name string) string {
	w.t.Helper()
	all := w.runtime.Containers("default", name, "c")
	if len(all) == 0 {
		w.t.Fatalf("no container of %s", name)
	}
	return all[0]
}

// running returns the number of a pod's running containers.
func (w *world) running(name string) int {
	w.t.Helper()
	pods, err := cri.New(w.runtime.Conn(), cri.Config{}).Pods(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	n := 0
	for _, p := range pods {
		for _, c := range p.Containers {
			if p.Name == name && c.State == observed.Running {
				n++
			}
		}
	}
	return n
}

func (w *world) nothingLeft(names ...string) {
	w.t.Helper()
	for _, name := range names {
		if c, s := w.runtime.Containers("default", name, "c"), w.runtime.Sandboxes("default", name); len(c)+len(s) > 0 {
			w.t.Errorf("of %s there is still %v %v", name, c, s)
		}
		if w.exists(name) {
			w.t.Errorf("%s is still in the API: %s", name, w.state(name))
		}
	}
}
