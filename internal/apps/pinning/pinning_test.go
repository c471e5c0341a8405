package pinning

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

func digest(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }

// web returns the argument of Set for the pods of webPod.
func web(digests Digests) map[health.Object]Workload {
	return map[health.Object]Workload{{Kind: "Deployment", Namespace: "shop", Name: "web"}: {Digests: digests, RestartedAt: "monday"}}
}

func webPod() *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop", Labels: map[string]string{"pod-template-hash": "abc"}, Annotations: map[string]string{},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web-abc", Controller: new(true)}},
		},
		Spec: v1.PodSpec{InitContainers: []v1.Container{{Name: "init", Image: "tool:1"}}, Containers: []v1.Container{{Name: "main", Image: "app"}}},
	}
}

func wantPins(t *testing.T, pod *v1.Pod, want Digests) {
	t.Helper()
	if got := imagepin.Of(pod); !maps.Equal(got, want) {
		t.Errorf("got pins %v, want %v", got, want)
	}
}

func TestAdmit(t *testing.T) {
	all := Digests{"app": digest("1"), "tool:1": digest("2")}
	earlier := Digests{"app": digest("3")}
	stored := webPod()
	stored.Annotations[imagepin.Annotation] = imagepin.Encode(earlier)
	for name, test := range map[string]struct {
		restartedAt      string
		old              *v1.Pod
		bare, off, fires bool
		want             Digests
	}{
		"a new pod":                  {want: all},
		"a known restart":            {restartedAt: "monday", want: all},
		"a new restart":              {restartedAt: "tuesday", fires: true, want: Digests{"tool:1": digest("2")}},
		"a pod without a workload":   {bare: true},
		"an update retains the pins": {old: stored, want: earlier},
		"an update adds no pins":     {old: webPod()},
		"pinning was turned off":     {old: stored, off: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := New(Config{Enabled: !test.off})
			p.Set(web(all), nil)
			pod := webPod()
			pod.Annotations[imagepin.Annotation] = imagepin.Encode(Digests{"app": digest("9")}) // as in a copy of another pod
			pod.Annotations[RestartedAtAnnotation] = test.restartedAt
			if test.bare {
				pod.OwnerReferences = nil
			}
			if err := p.Admit(t.Context(), pod, test.old); err != nil {
				t.Fatal(err)
			}
			wantPins(t, pod, test.want)
			if fired := len(p.Restarted()) > 0; fired != test.fires {
				t.Errorf("Restarted fired: got %v, want %v", fired, test.fires)
			}
		})
	}
}

func TestNothingEscapesBeforeSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(Config{Enabled: true})
		pod := webPod()
		admitted := make(chan error)
		go func() { admitted <- p.Admit(t.Context(), pod, nil) }()
		synctest.Wait()
		if _, known := p.Retained(); known {
			t.Error("garbage collection may begin before Set")
		}

		p.Set(web(Digests{"app": digest("1")}), []Digests{{"app:0": digest("2")}})
		if err := <-admitted; err != nil {
			t.Fatal(err)
		}
		wantPins(t, pod, Digests{"app": digest("1")})
		want := []string{"app@" + digest("1"), digest("1"), "app@" + digest("2"), digest("2")}
		if got, known := p.Retained(); !known || !slices.Equal(got, want) {
			t.Errorf("got retained images %v, %v, want %v", got, known, want)
		}
	})
}

// oneImage is a kubelet with the image "app", which has the ID a and the digests 1 and 2.
type oneImage struct{ imported bool }

func (oneImage) LocalImage(_ context.Context, ref string) (*runtimeapi.Image, error) {
	image := &runtimeapi.Image{Id: digest("a"), RepoDigests: []string{"other@" + digest("0"), "app@" + digest("1"), "app@" + digest("2")}}
	if ref == "app" || ref == image.Id || slices.Contains(image.RepoDigests, ref) {
		return image, nil
	}
	return nil, nil
}

func (k oneImage) PrefetchImage(ctx context.Context, _ Request) (*runtimeapi.Image, error) {
	return k.LocalImage(ctx, "app")
}

func (k oneImage) ImportedImage(ctx context.Context, name string) (*runtimeapi.Image, error) {
	if !k.imported {
		return nil, nil
	}
	return k.LocalImage(ctx, name)
}

func (oneImage) PullCredentials(context.Context, Request) []criconfig.Credential { return nil }

func TestResolve(t *testing.T) {
	p := New(Config{Enabled: true, Kubelet: oneImage{}, BuiltIn: []string{"holdfast.local/demo:latest"}})
	for image, want := range map[string]string{"app": digest("1"), "legacy": digest("a"), "app@" + digest("1"): "", "holdfast.local/demo": ""} {
		if got, err := p.Resolve(t.Context(), Request{Container: v1.Container{Image: image}}); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", image, got, err, want)
		}
	}
}

func TestIsAmong(t *testing.T) {
	p := New(Config{Enabled: true, Kubelet: oneImage{}})
	for _, test := range []struct {
		name, pin, other string
		want             bool
	}{
		{"its ID", "1", "a", true},
		{"its other digest", "1", "2", true},
		{"another image", "1", "3", false},
		{"an image that the node lacks", "3", "3", true},
	} {
		if got := p.IsAmong(t.Context(), "app", digest(test.pin), []string{digest(test.other)}); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}

func TestPeek(t *testing.T) {
	pinned := digest("2")
	newer := registries.Target{Digest: digest("3"), IDs: []string{digest("b")}}
	for name, test := range map[string]struct {
		remote   registries.Target
		err      error
		policy   v1.PullPolicy
		imported bool
		want     string
	}{
		"a newer image":                    {remote: newer, want: newer.Digest},
		"another digest of the same image": {remote: registries.Target{Digest: digest("1")}, want: pinned},
		"a new index of the same image":    {remote: registries.Target{Digest: digest("3"), IDs: []string{digest("a")}}, want: pinned},
		"an imported image":                {remote: newer, imported: true, want: pinned},
		"the policy Never":                 {remote: newer, policy: v1.PullNever, want: pinned},
		"only a pull can tell":             {err: errors.ErrUnsupported, want: pinned},
		"an outage":                        {err: errors.New("unreachable")},
	} {
		lookUp := func(context.Context, registries.Query) (registries.Target, error) { return test.remote, test.err }
		p := New(Config{Enabled: true, Kubelet: oneImage{test.imported}, LookUp: lookUp})
		p.Set(web(Digests{"app": pinned}), nil)
		got, err := p.Peek(t.Context(), Request{Container: v1.Container{Image: "app", ImagePullPolicy: test.policy}})
		if got != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, test.want)
		}
	}
}

// onePod is an API with one pod.
type onePod struct {
	corev1.PodInterface
	pinner *Pinner

	mu    sync.Mutex
	pod   *v1.Pod
	lists int
}

func (a *onePod) Pods(string) corev1.PodInterface { return a }

func (a *onePod) List(context.Context, metav1.ListOptions) (*v1.PodList, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lists++
	return &v1.PodList{Items: []v1.Pod{*a.pod.DeepCopy()}}, nil
}

func (a *onePod) Patch(ctx context.Context, _ string, _ types.PatchType, _ []byte, _ metav1.PatchOptions, _ ...string) (*v1.Pod, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return nil, a.pinner.Admit(ctx, a.pod, a.pod.DeepCopy())
}

func TestAdoption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &onePod{pod: webPod()}
		p := New(Config{Enabled: true, Kubelet: oneImage{}, Pods: api, Log: slog.New(slog.DiscardHandler)})
		api.pinner = p
		go func() { _ = p.Run(t.Context()) }()
		later := func(check func()) {
			p.Set(web(Digests{"app": digest("9")}), nil)
			time.Sleep(time.Hour)
			api.mu.Lock()
			defer api.mu.Unlock()
			check()
		}

		later(func() {
			wantPins(t, api.pod, nil)
			api.pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", ImageID: "other@" + digest("0")}}
		})
		later(func() {
			wantPins(t, api.pod, Digests{"app": digest("1")}) // what it runs, not what a new pod would get
			api.lists = 0
		})
		later(func() {
			if api.lists != 0 {
				t.Errorf("got %d requests while idle", api.lists)
			}
		})
	})
}

// failingPulls is a kubelet whose first pulls fail.
type failingPulls struct {
	oneImage
	err             error
	failures, pulls int
}

func (k *failingPulls) PrefetchImage(ctx context.Context, r Request) (*runtimeapi.Image, error) {
	if k.pulls++; k.pulls <= k.failures {
		return nil, k.err
	}
	return k.oneImage.PrefetchImage(ctx, r)
}

func TestLatestRetriesBriefly(t *testing.T) {
	for name, test := range map[string]struct {
		status          string
		failures, pulls int
		want            string
	}{
		"a moment of throttling": {"429 Too Many Requests", 2, 3, digest("1")},
		"a lasting limit":        {"429 Too Many Requests", 100, maxLatestAttempts, ""},
		"a rejection":            {"401 Unauthorized", 1, 1, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := &failingPulls{err: errors.New("unexpected status: " + test.status), failures: test.failures}
			p := New(Config{Enabled: true, Kubelet: k, Log: slog.New(slog.DiscardHandler)})
			got, err := p.Latest(t.Context(), Request{Container: v1.Container{Image: "app"}})
			if got != test.want || (err == nil) != (got != "") || k.pulls != test.pulls {
				t.Errorf("%s: got %q, %v after %d pulls, want %q after %d", name, got, err, k.pulls, test.want, test.pulls)
			}
		})
	}
}
