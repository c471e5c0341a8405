// Package podloop tests the components that run pods together: sources, sync loop, workers, status
// manager and mirror pods, on an in-memory runtime and API. Volumes and cgroups are stubbed.
package podloop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/mirror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podstatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/syncloop"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/userns"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/pleg"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const node = "n1"

type noVolumes struct{}

func (noVolumes) WaitForMount(context.Context, *v1.Pod) error    { return nil }
func (noVolumes) Paths(types.UID) map[string]string              { return nil }
func (noVolumes) Devices(types.UID) map[string]podvolumes.Device { return nil }
func (noVolumes) Groups(types.UID) []int64                       { return nil }
func (noVolumes) Relabel(types.UID, string) (bool, error)        { return false, nil }
func (noVolumes) ReadOnly(types.UID, string) bool                { return false }
func (noVolumes) Unmount(context.Context, types.UID) error       { return nil }
func (noVolumes) CheckHostPath(context.Context, types.UID, string, string) (string, error) {
	return "", nil
}

func (noVolumes) SubPath(context.Context, podvolumes.SubPath) (string, error) {
	return "", errors.New("no volumes")
}

type noCgroups struct{}

func (noCgroups) Ensure(context.Context, *v1.Pod) (string, error) { return "", nil }
func (noCgroups) CheckMemoryLimit(*v1.Pod) (bool, error)          { return false, nil }
func (noCgroups) ContainerUsage(*v1.Pod, string) (uint64, bool)   { return 0, false }
func (noCgroups) SwapUsage(*v1.Pod, string) uint64                { return 0 }
func (noCgroups) Destroy(context.Context, types.UID) error        { return nil }

type noObjects struct{}

func (noObjects) GetConfigMap(_ context.Context, _, name string) (*v1.ConfigMap, error) {
	return nil, fmt.Errorf("no config map %s", name)
}

func (noObjects) GetSecret(_ context.Context, _, name string) (*v1.Secret, error) {
	return nil, fmt.Errorf("no secret %s", name)
}

func (noObjects) GetRuntimeClass(_ context.Context, name string) (*nodev1.RuntimeClass, error) {
	return nil, fmt.Errorf("no runtime class %s", name)
}

// A world is a runtime, an API and a kubelet that can be stopped and started.
type world struct {
	t           *testing.T
	runtime     *crifake.Fake
	api         *fake.Clientset
	made        int // number of UIDs issued by the API; guarded by the API's lock
	dir         string
	kubelet     *kubelet
	checkpoints bool        // the kubelet checkpoints API pods
	apiDown     atomic.Bool // the API server is unreachable
}

// A kubelet is one run of the components.
type kubelet struct {
	loop    *syncloop.Loop
	workers *podworker.Workers
	cancel  context.CancelFunc
	done    chan error
}

func newWorld(t *testing.T, options ...func(*world)) *world {
	w := &world{t: t, runtime: crifake.Start(t), api: fakewatch.NewClientset(), dir: t.TempDir()}
	w.runtime.AddImage("demo")
	w.api.PrependReactor("create", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
		p := a.(clienttesting.CreateAction).GetObject().(*v1.Pod)
		if p.UID == "" { // as a server does
			w.made++
			p.UID = types.UID(fmt.Sprintf("made-%d", w.made))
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
	log := slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo}))
	adapter := cri.New(w.runtime.Conn(), cri.Config{})
	cache := observed.NewCache()
	generator := pleg.New(pleg.Config{Runtime: adapter, Cache: cache, Log: log})
	recorder := &record.FakeRecorder{}

	a := &kubelet{}
	statuses := podstatus.New(podstatus.Config{
		Log: log, Pods: kubeapitest.Client(w.api).Pods, HostIPs: func() []string { return []string{"192.0.2.1"} },
		Terminating:      func(uid types.UID) bool { return a.workers.IsTerminating(uid) },
		CouldHaveRunning: func(uid types.UID) bool { return a.workers.CouldHaveRunning(uid) },
	})
	syncer := podsync.New(podsync.Config{
		Log: log, Recorder: recorder, Runtime: adapter, Volumes: noVolumes{}, Statuses: statuses,
		Cgroups: noCgroups{}, Objects: noObjects{}, Dirs: poddir.New(w.dir, w.dir+"/logs"),
		Users: userns.New(userns.Config{Dir: w.dir}),
		Node: func() *criconfig.Node {
			return &criconfig.Node{Name: node, IPs: []string{"192.0.2.1"}, PodLogs: w.dir + "/logs"}
		},
	})
	a.workers = podworker.New(podworker.Config{
		Log: log, Syncer: syncer, Cache: cache, Recorder: recorder,
		BeforeSync: generator.DeferInspection,
		// In a bubble a step takes no time, and a status from the same instant does not count as
		// newer.
		Refresh:  func(uid types.UID) { time.AfterFunc(time.Millisecond, func() { generator.Trigger(uid) }) },
		RetryAt:  func(p *v1.Pod) (time.Time, bool) { return syncer.RetryAt(p.UID) },
		Finished: statuses.SetTerminated,
	})
	mirrors := mirror.New(mirror.Config{
		Log: log, Pods: kubeapitest.Client(w.api).Pods, Node: node,
		NodeUID: func(context.Context) (types.UID, error) { return "node-uid", nil },
	})
	published := func() {}
	a.loop = syncloop.New(syncloop.Config{
		Published: func() { published() },
		Log:       log, Desired: desired.New("file", "api"), Workers: a.workers, Statuses: statuses, Store: statuses,
		Runtime: generator, Mirrors: mirrors, Recorder: recorder, Events: generator.Events(), PodFinished: a.workers.PodFinished(),
	})
	var components rungroup.Group
	source := podsource.APIConfig{Node: node, Client: kubeapitest.Client(w.api), Deliver: a.loop.Deliver, Log: log}
	if w.checkpoints {
		checkpointer := w.checkpointer(a, cache, generator)
		source.Restore, published = checkpointer.Restore, checkpointer.Trigger
		components.Add("checkpoint", checkpointer.Run)
	}
	api := podsource.NewAPI(source)

	components.Add("statuses", statuses.Run)
	components.Add("mirrors", mirrors.Run)
	components.Add("pleg", generator.Run)
	components.Add("workers", a.workers.Run)
	components.Add("loop", a.loop.Run)
	components.Add("api", api.Run)
	ctx, cancel := context.WithCancel(context.Background())
	a.cancel, a.done = cancel, make(chan error, 1)
	go func() { a.done <- components.Run(ctx) }()
	w.kubelet = a
}

func (w *world) stop() {
	w.kubelet.cancel()
	if err := <-w.kubelet.done; err != nil {
		w.t.Errorf("agent: %v", err)
	}
}

func pod(uid, name string, options ...func(*v1.Pod)) *v1.Pod {
	p := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(uid)},
		Spec: v1.PodSpec{
			NodeName: node, RestartPolicy: v1.RestartPolicyAlways, TerminationGracePeriodSeconds: new(int64(5)),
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
	w.kubelet.loop.Deliver(w.t.Context(), desired.Delivery{Source: "file", Pods: pods})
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

func TestAPIPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.create(pod("a", "web"))
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("web = %s", got)
		}
		w.delete("web")
		settle()
		w.nothingLeft("web")
		if left := len(w.kubelet.workers.Snapshot()); left != 0 {
			t.Errorf("%d workers are left", left)
		}
	})
}

func TestJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.runtime.SetProgram("c", crifake.Program{Exit: &crifake.Exit{Code: 3}})
		w.create(pod("a", "bad", never))
		settle()
		w.runtime.SetProgram("c", crifake.Program{Exit: &crifake.Exit{}})
		w.create(pod("b", "good", never))
		settle()
		if got := w.state("bad") + ", " + w.state("good"); got != "Failed restarts=0, Succeeded restarts=0" {
			t.Errorf("jobs = %s", got)
		}
		if code := w.get("bad").Status.ContainerStatuses[0].State.Terminated.ExitCode; code != 3 {
			t.Errorf("exit code = %d", code)
		}
		w.stop()
		w.start()
		w.files()
		settle()
		w.delete("bad")
		w.delete("good")
		settle()
		w.nothingLeft("bad", "good")
	})
}

func TestCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.create(pod("a", "web"))
		settle()
		if err := w.runtime.Exit(w.container("web"), 1); err != nil {
			t.Fatal(err)
		}
		settle()
		time.Sleep(15 * time.Second)
		settle()
		if got := w.state("web"); got != "Running ready restarts=1" {
			t.Errorf("web = %s", got)
		}
	})
}

func TestKubeletRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := pod("s", "web", static)
		w.files(web)
		w.create(pod("a", "db"))
		settle()
		before := w.container("web") + w.container("db")
		w.stop()
		w.start()
		settle() // the file source has not reported, so nothing may be removed
		w.files(web)
		settle()
		if after := w.container("web") + w.container("db"); after != before {
			t.Errorf("other containers run: %s, before %s", after, before)
		}
		if got := w.state("web") + ", " + w.state("db"); got != "Running ready restarts=0, Running ready restarts=0" {
			t.Errorf("pods = %s", got)
		}
	})
}

func TestStaticPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := pod("s1", "web", static)
		w.files(web)
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("mirror = %s", got)
		}
		first := w.container("web")

		// A deleted mirror pod is recreated without affecting the pod.
		if err := w.api.CoreV1().Pods("default").Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" || w.container("web") != first {
			t.Errorf("after its mirror was deleted: %s", got)
		}

		// After an edit, the old pod terminates before the new one starts.
		w.files(pod("s2", "web", static))
		settle()
		if w.container("web") == first || w.get("web").Annotations["kubernetes.io/config.mirror"] != "s2" {
			t.Errorf("after an edit: %s, mirror of %s", w.container("web"), w.get("web").Annotations["kubernetes.io/config.mirror"])
		}
		if n := len(w.runtime.Containers("default", "web", "c")); n != 1 {
			t.Errorf("%d containers after an edit", n)
		}

		// The pod is removed and immediately added again.
		second := w.container("web")
		w.files()
		w.files(pod("s2", "web", static))
		settle()
		if w.container("web") == second || w.state("web") != "Running ready restarts=0" {
			t.Errorf("put back: %s", w.state("web"))
		}
		w.files()
		settle()
		w.nothingLeft("web")
	})
}

func TestEditedWhileKubeletWasDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runtime.SetProgram("c", crifake.Program{IgnoresTerm: true})
		w.files(pod("s1", "web", static))
		settle()
		old := w.container("web")
		w.stop()
		w.start()
		w.files(pod("s2", "web", static))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if got := w.container("web"); got != old {
			t.Errorf("the new version %s runs beside the old one", got)
		}
		time.Sleep(40 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] == old {
			t.Errorf("containers: %v; want only the new version's", all)
		}
	})
}

// TestReaddWithinGrace removes a manifest and restores it while the pod is still terminating. The
// same UID must start again, once, after the old instance has finished.
func TestReaddWithinGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runtime.SetProgram("c", crifake.Program{IgnoresTerm: true})
		web := pod("s1", "web", static)
		w.files(web)
		settle()
		old := w.container("web")
		w.files()
		time.Sleep(time.Second)
		w.files(web)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] != old {
			t.Errorf("within the grace period: containers %v, want only %s", all, old)
		}
		time.Sleep(40 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] == old || w.running("web") != 1 {
			t.Errorf("afterwards: containers %v, of which %d run; want one that is not %s", all, w.running("web"), old)
		}
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("web = %s", got)
		}
	})
}

func TestManyPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		var names []string
		for i := range 30 {
			names = append(names, fmt.Sprintf("p%d", i))
			w.create(pod(fmt.Sprintf("u%d", i), names[i]))
		}
		settle()
		for _, name := range names {
			if got := w.state(name); got != "Running ready restarts=0" {
				t.Errorf("%s = %s", name, got)
			}
		}
		for _, name := range names {
			w.delete(name)
		}
		settle()
		w.nothingLeft(names...)
	})
}

// TestKubeletDiesAnywhere kills the kubelet at each millisecond of starting and of terminating an
// API pod and a static pod, and restarts it. Runtime calls take time, so that it dies in each of
// them.
func TestKubeletDiesAnywhere(t *testing.T) {
	for ms := 0; ms < 200; ms += 9 {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			for _, op := range []string{"RunPodSandbox", "CreateContainer", "StartContainer", "StopContainer", "StopPodSandbox", "RemovePodSandbox", "RemoveContainer"} {
				w.runtime.Delay(op, 20*time.Millisecond)
			}
			dies := func() {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				w.stop()
				w.start()
			}
			web := pod("s", "web", static)
			w.files(web)
			w.create(pod("a", "db"))
			dies()
			w.files(web)
			settle()
			for _, name := range []string{"web", "db"} {
				running := w.running(name)
				if got := w.state(name); running != 1 || !strings.HasPrefix(got, "Running ready") {
					t.Errorf("died after %d ms: of %s there run %d containers; its state is %s", ms, name, running, got)
				}
			}

			w.files()
			w.delete("db")
			dies()
			w.files()
			time.Sleep(10 * time.Second)
			settle()
			w.nothingLeft("web", "db")
		})
	}
}

func TestRuntimeUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files(pod("s", "web", static))
		w.create(pod("a", "db"))
		settle()
		before := w.container("web") + w.container("db")
		w.runtime.Stop()
		w.create(pod("b", "late"))
		time.Sleep(time.Minute)
		if got := w.state("web") + ", " + w.state("db"); got != "Running ready restarts=0, Running ready restarts=0" {
			t.Errorf("while the runtime is unavailable: %s", got)
		}
		w.runtime.Restart()
		time.Sleep(30 * time.Second)
		settle()
		if after := w.container("web") + w.container("db"); after != before {
			t.Errorf("other containers run: %s, before %s", after, before)
		}
		if got := w.state("late"); got != "Running ready restarts=0" {
			t.Errorf("created while the runtime was unavailable: %s", got)
		}
	})
}
