package podsync

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
)

const (
	oldDigest = "sha256:1111111111111111111111111111111111111111111111111111111111111111"
	oldName   = "reg.example/app@" + oldDigest
)

func TestPinnedStart(t *testing.T) {
	old := func(i *runtimeapi.Image) { i.Id, i.RepoDigests = "old", []string{oldName} }
	present := func(w *world) { w.fake.AddImage(oldName, old) }
	nameless := func(w *world) {
		w.fake.AddImage(oldName, func(i *runtimeapi.Image) { i.Id, i.RepoDigests = oldDigest, nil })
	}
	offered := func(w *world) { w.fake.OfferImage(oldName, old) }
	outage := func(w *world) { w.fake.Fail("PullImage", errNoRoute) }
	deleted := func(w *world) { w.fake.Fail("PullImage", errors.New(oldName+": not found")) }

	for name, test := range map[string]struct {
		setUp               func(*world)
		policy              v1.PullPolicy
		off, imported, lost bool
		want                string // the image's ID; "" if the container waits
		pulls               int
	}{
		"present":                    {setUp: present, want: "old"},
		"known by its ID alone":      {setUp: nameless, want: oldDigest},
		"pulled by digest":           {setUp: offered, want: "old", pulls: 1},
		"pins are off":               {setUp: present, off: true, policy: v1.PullIfNotPresent, want: "new"},
		"an outage is waited for":    {setUp: outage, policy: v1.PullIfNotPresent, pulls: 1},
		"deleted from the registry":  {setUp: deleted, policy: v1.PullIfNotPresent, want: "new", lost: true, pulls: 1},
		"an imported image was lost": {setUp: outage, imported: true, want: "new", lost: true, pulls: 2},
		"the policy Never":           {setUp: offered, policy: v1.PullNever, want: "new", lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(c *Config) { c.ImagePins, c.LocalImageFallback = !test.off, true })
			w.fake.AddImage(latest, func(i *runtimeapi.Image) { i.Id, i.Pinned = "new", test.imported })
			test.setUp(w)
			w.main().Image, w.main().ImagePullPolicy = latest, cmp.Or(test.policy, v1.PullAlways)
			w.pod.Annotations = map[string]string{imagepin.Annotation: imagepin.Encode(map[string]string{latest: oldDigest})}

			got, err := w.puller.ensureForStart(t.Context(), w.pod, w.main(), nil, history{})
			if got.ref != test.want {
				t.Errorf("got image %q and error %v, want %q", got.ref, err, test.want)
			}
			if got := len(w.fake.Calls("PullImage")); got != test.pulls {
				t.Errorf("got %d pulls, want %d", got, test.pulls)
			}
			if events := strings.Join(w.eventsSoFar(), "\n"); strings.Contains(events, "PinnedImageLost") != test.lost {
				t.Errorf("got the events:\n%s", events)
			}
		})
	}
}

func TestPinGrantsNoAccess(t *testing.T) {
	w := newAuthWorld(t, pullauth.Policy{Kind: kubeletconfig.NeverVerifyAllowlistedImages, Allowlist: []string{"open.example/*"}}, nil)
	owner := Candidate{Pod: w.pod.DeepCopy(), Container: *w.main()}
	owner.Pod.Spec.ImagePullSecrets = []v1.LocalObjectReference{{Name: "a"}}
	image, err := w.Prefetch(t.Context(), owner)
	if err != nil {
		t.Fatal(err)
	}
	owner.Digest = image.GetId() // the fake's digests equal its IDs
	_, err = w.Prefetch(t.Context(), owner)
	w.must(err)
	w.wantPulls(1)

	for _, name := range []string{private, "open.example/app:1", "holdfast.local/app:1"} {
		if _, err := w.Prefetch(t.Context(), Candidate{Pod: w.pod, Container: v1.Container{Image: name}, Digest: owner.Digest}); err == nil {
			t.Errorf("a pod without the secret got the image as %s", name)
		}
	}
}

func TestPrefetchWithUnappliedSecret(t *testing.T) {
	w := newAuthWorld(t, pullauth.Policy{}, nil)
	w.secrets["a"] = pullSecret("a", "expired")
	w.pod.Spec.ImagePullSecrets = []v1.LocalObjectReference{{Name: "a"}}
	prefetchAs := func(user string) error {
		s := pullSecret("a", user)
		s.StringData = map[string]string{v1.DockerConfigJsonKey: string(s.Data[v1.DockerConfigJsonKey])}
		s.UID, s.Data = "", nil
		_, err := w.Prefetch(t.Context(), Candidate{Pod: w.pod, Container: *w.main(), Secrets: []*v1.Secret{s}})
		return err
	}
	w.must(prefetchAs("ann"))

	w.secrets["a"] = pullSecret("a", "ann")
	w.must(w.ensure("applied", "a", v1.PullIfNotPresent))
	w.wantPulls(1)

	if prefetchAs("mistyped") == nil {
		t.Error("a secret with the wrong user was accepted")
	}
}
