package objects

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is a Store with an API server that can be made to fail.
type world struct {
	t     *testing.T
	api   *fake.Clientset
	store *Store

	mu      sync.Mutex
	down    error                 // if set, the error for every request
	once    func() runtime.Object // if set, handles the next read
	calls   map[string]int
	changed []types.UID
}

// run runs body with a running Store in a bubble of fake time.
func run(t *testing.T, body func(t *testing.T, w *world)) { runWith(t, Config{}, body) }

// runWith is like run, with the given Config apart from client and log.
func runWith(t *testing.T, cfg Config, body func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, api: fakewatch.NewClientset(), calls: map[string]int{}}
		w.api.PrependReactor("*", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
			err := w.count(action)
			if respond := w.takeOnce(action.GetVerb()); respond != nil {
				return true, respond(), err
			}
			return err != nil, nil, err
		})
		w.api.PrependWatchReactor("*", func(action clienttesting.Action) (bool, watch.Interface, error) {
			err := w.count(action)
			return err != nil, nil, err
		})
		cfg.Client, cfg.Log = kubeapitest.Client(w.api), slog.New(slog.DiscardHandler)
		w.store = New(cfg)
		w.store.Subscribe(func(uid types.UID) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.changed = append(w.changed, uid)
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- w.store.Run(ctx) }()
		body(t, w)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (w *world) count(action clienttesting.Action) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls[action.GetVerb()+" "+action.GetResource().Resource]++
	return w.down
}

// respondOnce lets respond handle the next read; it may block.
func (w *world) respondOnce(respond func() runtime.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.once = respond
}

func (w *world) takeOnce(verb string) func() runtime.Object {
	w.mu.Lock()
	defer w.mu.Unlock()
	if verb != "get" {
		return nil
	}
	respond := w.once
	w.once = nil
	return respond
}

func (w *world) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = err
}

func (w *world) called(what string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[what]
}

// notified returns the users notified since the last call, sorted: a Store notifies them in any order.
func (w *world) notified() []types.UID {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	notified := slices.Sorted(slices.Values(w.changed))
	w.changed = nil
	return notified
}

func (w *world) wantNotified(want ...types.UID) {
	w.t.Helper()
	if got := w.notified(); fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("notified %v, want %v", got, want)
	}
}

// wantProblems checks the objects of the Store's problems.
func (w *world) wantProblems(want ...string) {
	w.t.Helper()
	synctest.Wait()
	var got []string
	for _, f := range w.store.Problems() {
		got = append(got, f.Object.String())
		if f.Message == "" || f.Since.IsZero() {
			w.t.Errorf("problem %+v", f)
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("problems %v, want %v", got, want)
	}
}

func (w *world) put(name, value string, immutable bool) {
	w.t.Helper()
	cm := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), ResourceVersion: value}, Data: map[string]string{"k": value}}
	if immutable {
		cm.Immutable = &immutable
	}
	client := w.api.CoreV1().ConfigMaps("ns")
	_, err := client.Update(w.t.Context(), cm, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		_, err = client.Create(w.t.Context(), cm, metav1.CreateOptions{})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) wantValue(name, want string) {
	w.t.Helper()
	cm, err := w.store.GetConfigMap(w.t.Context(), "ns", name)
	switch {
	case want == "":
		if !apierrors.IsNotFound(err) {
			w.t.Errorf("%s: %v, %v, want not found", name, cm, err)
		}
	case err != nil:
		w.t.Errorf("%s: %v", name, err)
	case cm.Data["k"] != want:
		w.t.Errorf("%s: got %q, want %q", name, cm.Data["k"], want)
	}
}

func podOf(uid types.UID, configMaps ...string) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: string(uid), UID: uid}}
	for _, name := range configMaps {
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: name}}}})
	}
	return pod
}

func TestWatch(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.put("other", "x", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantValue("cm", "")
		w.wantNotified("p1") // that it does not exist
		w.put("cm", "1", false)
		w.wantNotified("p1")
		w.wantValue("cm", "1")
		w.put("cm", "2", false)
		w.wantNotified("p1")
		w.wantValue("cm", "2")
		w.put("other", "y", false)
		w.wantNotified()
		if err := w.api.CoreV1().ConfigMaps("ns").Delete(t.Context(), "cm", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		w.wantNotified("p1")
		w.wantValue("cm", "")
		if n := w.called("get configmaps"); n != 0 {
			t.Errorf("%d reads of an acquired object", n)
		}
	})
}

func TestRuntimeClasses(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		pod := podOf("p1")
		pod.Spec.RuntimeClassName = new("safe")
		w.store.Acquire(pod)
		w.wantNotified("p1") // that it does not exist
		w.store.AcquireRuntimeClasses("s", []string{"safe", "fast"})
		w.wantNotified("s") // for the class that was not acquired before
		want := `runtimeclass.node.k8s.io "safe" not found`
		if _, err := w.store.GetRuntimeClass(t.Context(), "safe"); !apierrors.IsNotFound(err) || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
		class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "safe"}, Handler: "h"}
		if _, err := w.api.NodeV1().RuntimeClasses().Create(t.Context(), class, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if notified := w.notified(); len(notified) != 2 {
			t.Errorf("notified %v, want both users", notified)
		}
		if got, err := w.store.GetRuntimeClass(t.Context(), "safe"); err != nil || got.Handler != "h" {
			t.Errorf("got %+v, %v", got, err)
		}
		w.store.AcquireRuntimeClasses("s", nil)
		w.store.Release("p1")
		w.store.mu.Lock()
		defer w.store.mu.Unlock()
		if len(w.store.mu.entries)+len(w.store.mu.acquired) != 0 {
			t.Errorf("left: %v %v", w.store.mu.entries, w.store.mu.acquired)
		}
	})
}

// Two pods share one watch, which stops when both have released the object.
func TestShared(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.put("cm", "1", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.notified()
		w.store.Acquire(podOf("p2", "cm", "own"))
		w.store.Acquire(podOf("p2", "cm", "own"))
		w.notified()
		if n := w.called("watch configmaps"); n != 2 {
			t.Errorf("%d watches, want 2", n)
		}
		w.store.Release("p1")
		w.put("cm", "2", false)
		w.wantNotified("p2")
		w.store.Acquire(podOf("p2", "own")) // no longer references it
		synctest.Wait()
		w.put("cm", "3", false)
		w.wantNotified()
		w.wantValue("cm", "3") // read live
		if n := w.called("get configmaps"); n != 1 {
			t.Errorf("%d reads", n)
		}
		w.store.Release("p2")
		w.store.Release("p2")
		w.store.mu.Lock()
		defer w.store.mu.Unlock()
		if len(w.store.mu.entries)+len(w.store.mu.acquired) != 0 {
			t.Errorf("left: %v %v", w.store.mu.entries, w.store.mu.acquired)
		}
	})
}

func TestImmutable(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.put("cm", "1", true)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantNotified("p1")
		w.wantValue("cm", "1")
		if n := w.called("watch configmaps"); n != 0 {
			t.Errorf("%d watches of an immutable object", n)
		}
		time.Sleep(time.Hour)
		if n := w.called("list configmaps"); n != 1 {
			t.Errorf("%d lists", n)
		}
	})
}

// TestImmutableIsRecreated replaces an immutable object while a pod still holds the deleted one.
func TestImmutableIsRecreated(t *testing.T) {
	strategies := []kubeletconfig.ResourceChangeDetectionStrategy{
		kubeletconfig.WatchChangeDetectionStrategy, kubeletconfig.TTLCacheChangeDetectionStrategy,
	}
	for _, strategy := range strategies {
		t.Run(string(strategy), func(t *testing.T) {
			runWith(t, Config{Strategy: strategy}, func(_ *testing.T, w *world) {
				w.put("cm", "1", true)
				w.store.Acquire(podOf("p1", "cm"))
				w.wantValue("cm", "1")

				w.put("cm", "2", true)
				w.store.Acquire(podOf("p2", "cm"))
				w.wantValue("cm", "2")

				// An outage must not block the pods that already run.
				w.fail(errors.New("no route"))
				w.store.Acquire(podOf("p3", "cm"))
				w.wantValue("cm", "2")
				w.fail(nil)

				// The next object of that name may be mutable.
				w.put("cm", "3", false)
				w.store.Acquire(podOf("p4", "cm"))
				time.Sleep(time.Second)
				w.wantValue("cm", "3")
				w.put("cm", "4", false)
				time.Sleep(time.Minute)
				w.wantValue("cm", "4")
			})
		})
	}
}

// TestWatchResumes ends a watch as the API server does every few minutes, and then in an outage.
func TestWatchResumes(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.api.PrependReactor("list", "configmaps", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if action.(clienttesting.ListActionImpl).ListOptions.Limit == 1 { // the check for a restore of etcd
				return true, &v1.ConfigMapList{ListMeta: metav1.ListMeta{ResourceVersion: "9"}}, nil
			}
			return true, &v1.ConfigMapList{ListMeta: metav1.ListMeta{ResourceVersion: "5"}}, w.count(action)
		})
		versions := make(chan string, 1)
		watches := make(chan *watch.RaceFreeFakeWatcher, 1)
		w.api.PrependWatchReactor("configmaps", func(action clienttesting.Action) (bool, watch.Interface, error) {
			if err := w.count(action); err != nil {
				return true, nil, err
			}
			events := watch.NewRaceFreeFake()
			versions <- action.(clienttesting.WatchAction).GetWatchRestrictions().ResourceVersion
			watches <- events
			return true, events, nil
		})
		next := func(want string) *watch.RaceFreeFakeWatcher {
			t.Helper()
			if got := <-versions; got != want {
				t.Errorf("the watch starts at version %q, want %q", got, want)
			}
			time.Sleep(time.Minute)
			return <-watches
		}

		w.store.Acquire(podOf("p1", "cm"))
		events := next("5")
		events.Action(watch.Bookmark, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{ResourceVersion: "9"}})
		events.Stop()
		events = next("9")

		w.fail(errors.New("connection refused"))
		events.Stop()
		time.Sleep(time.Minute)
		w.wantProblems("ConfigMap ns/cm")
		w.fail(nil)
		next("9")
		w.wantProblems()
		if n := w.called("list configmaps"); n != 1 {
			t.Errorf("%d lists, want 1", n)
		}
	})
}

// TestRetriesAreSpread checks that watches that fail together do not retry together.
func TestRetriesAreSpread(t *testing.T) {
	runWith(t, Config{Backoff: listwatch.ClusterBackoff}, func(t *testing.T, w *world) {
		const objects = 200
		w.fail(errors.New("connection refused"))
		for i := range objects {
			w.store.Acquire(podOf(types.UID(strconv.Itoa(i)), strconv.Itoa(i)))
		}
		time.Sleep(5 * time.Minute)

		first := w.called("list configmaps")
		peak := 0
		for range 120 {
			before := w.called("list configmaps")
			time.Sleep(time.Second)
			peak = max(peak, w.called("list configmaps")-before)
		}
		if total := w.called("list configmaps") - first; total < 2*objects || total > 4*objects {
			t.Errorf("%d attempts for %d objects in two minutes, want one every 30 to 60 s", total, objects)
		}
		if peak > objects/5 {
			t.Errorf("%d of %d objects were requested in the same second", peak, objects)
		}
	})
}

// While the API server is unavailable, cached objects are served and others return a descriptive
// error. The Store recovers soon after.
func TestServerUnavailable(t *testing.T) {
	away := errors.New("connection refused")
	run(t, func(t *testing.T, w *world) {
		w.put("cm", "1", false)
		w.store.Acquire(podOf("p1", "cm"))
		w.wantNotified("p1")
		w.fail(away)
		w.wantValue("cm", "1")
		w.store.Acquire(podOf("p2", "new"))
		if _, err := w.store.GetConfigMap(t.Context(), "ns", "new"); !errors.Is(err, away) {
			t.Errorf("err = %v", err)
		}
		w.wantProblems("ConfigMap ns/new")
		time.Sleep(time.Minute)
		before := w.called("list configmaps")
		if before > 20 {
			t.Errorf("%d attempts in a minute", before)
		}
		w.fail(nil)
		w.put("new", "1", false)
		time.Sleep(10 * time.Second)
		w.wantProblems()
		w.wantNotified("p2")
		w.wantValue("new", "1")
	})
}

// The node authorizer allows getting claims but not listing them.
func TestForbiddenToList(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.api.PrependReactor("list", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewForbidden(schema.GroupResource{Resource: "persistentvolumeclaims"}, "", errors.New("no"))
		})
		pod := podOf("p1")
		pod.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}}}
		w.store.Acquire(pod)
		if _, err := w.store.GetClaim(t.Context(), "ns", "c"); !apierrors.IsNotFound(err) {
			t.Errorf("err = %v", err)
		}
		claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "c", ResourceVersion: "1"}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
		if _, err := w.api.CoreV1().PersistentVolumeClaims("ns").Create(t.Context(), claim, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		w.notified()
		time.Sleep(6 * time.Second)
		w.wantNotified("p1")
		if got, err := w.store.GetClaim(t.Context(), "ns", "c"); err != nil || got.Spec.VolumeName != "pv" {
			t.Errorf("%v, %v", got, err)
		}
		// The bound volume is acquired and released with the claim.
		if _, err := w.store.GetPersistentVolume(t.Context(), "pv"); !apierrors.IsNotFound(err) {
			t.Errorf("err = %v", err)
		}
		w.notified()
		pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv", ResourceVersion: "1"}}
		if _, err := w.api.CoreV1().PersistentVolumes().Create(t.Context(), pv, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		w.wantNotified("p1")
		w.store.Acquire(pod) // does not release the volume
		if _, err := w.store.GetPersistentVolume(t.Context(), "pv"); err != nil || w.called("get persistentvolumes") != 0 {
			t.Errorf("%v, %d reads", err, w.called("get persistentvolumes"))
		}
		w.store.Release("p1")
	})
}

func TestReadHonoursContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Client: kubeapitest.Client(fake.NewClientset()), Log: slog.New(slog.DiscardHandler)}) // never run
		s.Acquire(podOf("p", "cm"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.GetConfigMap(ctx, "ns", "cm"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("err = %v", err)
		}
		s.Release("p")
	})
}

func TestToken(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		n := 0
		var ahead time.Duration // offset of the API server's clock when it issues a token
		w.api.PrependReactor("create", "serviceaccounts", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if err := w.count(action); err != nil {
				return true, nil, err
			}
			n++
			request := action.(clienttesting.CreateAction).GetObject().(*authenticationv1.TokenRequest).DeepCopy()
			request.Status.Token = fmt.Sprint("t", n)
			request.Status.ExpirationTimestamp = metav1.NewTime(time.Now().Add(ahead + time.Duration(*request.Spec.ExpirationSeconds)*time.Second))
			return true, request, nil
		})
		seconds := int64(1000)
		request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: &seconds, BoundObjectRef: &authenticationv1.BoundObjectReference{Kind: "Pod", UID: "p1"}}}
		want := func(token string) {
			t.Helper()
			got, err := w.store.Token(t.Context(), "ns", "sa", request)
			wrongToken := err == nil && got.Status.Token != token
			if (err == nil) != (token != "") || wrongToken {
				t.Errorf("got %v, %v, want %q", got, err, token)
			}
		}
		want("t1")
		time.Sleep(799 * time.Second)
		want("t1")
		time.Sleep(2 * time.Second)
		want("t2") // at four fifths
		w.fail(errors.New("away"))
		time.Sleep(900 * time.Second)
		want("t2") // old but valid
		time.Sleep(101 * time.Second)
		want("") // expired
		w.fail(nil)
		want("t3")
		w.store.Release("p1")
		want("t4")
		w.store.Release("p1")
		ahead = 24 * time.Hour
		want("t5")
		ahead = 0
		want("t6") // the clock was set back: t5 is not valid yet
		want("t6")

		request.Spec.BoundObjectRef = &authenticationv1.BoundObjectReference{Kind: "Node", Name: "n"}
		w.store.Acquire(&v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "static", Annotations: map[string]string{"kubernetes.io/config.source": "file"}}})
		want("t7")
		w.store.Release("p1")
		want("t7")
		w.store.Release("static")
		want("t8")
	})
}
