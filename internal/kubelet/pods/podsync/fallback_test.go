package podsync

import (
	"errors"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

const latest = "reg.example/app:latest"

var errNoRoute = errors.New(`failed to do request: Head "https://reg.example/v2/app/manifests/latest": dial tcp: no route to host`)

// rebooted returns a world whose pod ran the image latest and has lost its sandbox and its registry.
func rebooted(t *testing.T, fallback bool) *world {
	t.Helper()
	w := newWorld(t, func(c *Config) { c.LocalImageFallback = fallback })
	w.fake.OfferImage(latest)
	w.main().Image = latest
	w.mustSync()
	if err := w.fake.Exit(w.newest("main").ID, 255); err != nil {
		t.Fatal(err)
	}
	if err := w.fake.KillSandbox(w.inspect().Sandboxes[0].GetId()); err != nil {
		t.Fatal(err)
	}
	w.fake.Fail("PullImage", errNoRoute)
	return w
}

func TestFallbackToTheLastImage(t *testing.T) {
	w := rebooted(t, true)
	ran := w.newest("main").ImageID
	// The tag has since moved to another image.
	w.fake.AddImage(latest, func(i *runtimeapi.Image) { i.RepoTags = nil })
	w.fake.AddImage(latest, func(i *runtimeapi.Image) { i.Id, i.RepoDigests = "sha256:newer", nil })
	w.mustSync()
	w.wantRunning("main")
	if events := strings.Join(w.eventsSoFar(), "\n"); !strings.Contains(events, "Warning UsingLocalImage Cannot pull image") {
		t.Errorf("got the events:\n%s", events)
	}
	if got := w.newest("main").ImageID; got != ran {
		t.Errorf("got image %s, want %s", got, ran)
	}
}

func TestNoFallbackByDefault(t *testing.T) {
	w := rebooted(t, false)
	w.mustSync()
	w.wantWait("main", "ErrImagePull", "no route to host")
}

func TestFallbackOfANewPod(t *testing.T) {
	denied := errors.New("401 Unauthorized")
	for name, test := range map[string]struct {
		pinned, verify bool
		err            error
		starts         bool
	}{
		"no route":           {err: errNoRoute, starts: true},
		"a rate limit":       {err: errors.New("429 Too Many Requests"), starts: true},
		"a server error":     {err: errors.New("500 Internal Server Error"), starts: true},
		"denied":             {err: denied},
		"forbidden":          {err: errors.New("403 Forbidden")},
		"a deleted tag":      {err: errors.New(latest + ": not found")},
		"an archive's image": {pinned: true, err: denied, starts: true},
		"unverified":         {verify: true, err: errNoRoute},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(c *Config) {
				c.LocalImageFallback = true
				if test.verify {
					c.Pulls.Verify.Kind = kubeletconfig.AlwaysVerify
				}
			})
			w.fake.AddImage(latest, func(i *runtimeapi.Image) { i.Pinned = test.pinned })
			w.fake.Fail("PullImage", test.err)
			w.main().Image = latest
			w.mustSync()
			if test.starts {
				w.wantRunning("main")
			} else {
				w.wantWait("main", "ErrImagePull", test.err.Error())
			}
		})
	}
}

func TestFailedUpdateNamesItsCredentials(t *testing.T) {
	w := newWorld(t, nil)
	w.fake.AddImage(latest)
	w.fake.Fail("PullImage", errors.New("403 Forbidden"))
	w.pod.Spec.ImagePullSecrets = []v1.LocalObjectReference{{Name: "login"}}
	w.secrets["login"] = &v1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "login"},
		Type:       v1.SecretTypeDockerConfigJson,
		Data:       map[string][]byte{v1.DockerConfigJsonKey: []byte(`{"auths": {"reg.example": {"username": "u", "password": "p"}}}`)},
	}

	_, err := w.Prefetch(t.Context(), Candidate{Pod: w.pod, Container: v1.Container{Image: latest, ImagePullPolicy: v1.PullAlways}, NoFallback: true})
	// The message must not go on to suggest another pull policy, which an update ignores.
	if err == nil || !strings.HasSuffix(err.Error(), "(access was denied to the credentials from Secret shop/login)") {
		t.Errorf("got %v", err)
	}
}

func TestLocalImageIsNeverPulled(t *testing.T) {
	for _, policy := range []v1.PullPolicy{v1.PullAlways, v1.PullIfNotPresent} {
		w := newWorld(t, nil)
		w.main().Image, w.main().ImagePullPolicy = "holdfast.local/absent:1", policy
		w.mustSync()
		w.wantWait("main", "ErrImagePull", "never pulled")
		if n := len(w.fake.Calls("PullImage")); n != 0 {
			t.Errorf("%s: got %d pulls", policy, n)
		}
	}
}
