package objects

import (
	"errors"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func size(text string) v1.ResourceList {
	return v1.ResourceList{v1.ResourceStorage: resource.MustParse(text)}
}

func podWithClaim(uid types.UID) *v1.Pod {
	pod := podOf(uid)
	source := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}
	pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: source}}
	return pod
}

// putStorage replaces the claim c and its volume pv.
func (w *world) putStorage(version string, phase v1.PersistentVolumeClaimPhase, requested string) {
	w.t.Helper()
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "c", ResourceVersion: version},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv", Resources: v1.VolumeResourceRequirements{Requests: size(requested)}},
		Status:     v1.PersistentVolumeClaimStatus{Phase: phase, Capacity: size("1Gi")},
	}
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv", ResourceVersion: version},
		Spec:       v1.PersistentVolumeSpec{Capacity: size(requested)},
		Status:     v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
	}
	tracker := w.api.Tracker()
	for name, o := range map[string]object{"persistentvolumes": pv, "persistentvolumeclaims": claim} {
		kind := v1.SchemeGroupVersion.WithResource(name)
		if tracker.Update(kind, o, o.GetNamespace()) == nil {
			continue
		}
		if err := tracker.Create(kind, o, o.GetNamespace()); err != nil {
			w.t.Fatal(err)
		}
	}
}

// wantStorage checks the version of the claim c and of its volume.
func (w *world) wantStorage(version string) {
	w.t.Helper()
	claim, err := w.store.GetClaim(w.t.Context(), "ns", "c")
	if err != nil || claim.ResourceVersion != version {
		w.t.Fatalf("claim: %v, %v; want version %s", claim, err, version)
	}
	pv, err := w.store.GetPersistentVolume(w.t.Context(), "pv")
	if err != nil || pv.ResourceVersion != version {
		w.t.Fatalf("volume: %v, %v; want version %s", pv, err, version)
	}
}

// requestsIn lets time pass, and returns how many requests were sent, and how many of them the API
// server's cache may not serve.
func (w *world) requestsIn(d time.Duration) (all, uncached int) {
	w.api.ClearActions()
	time.Sleep(d)
	for _, action := range w.api.Actions() {
		all++
		if get, ok := action.(clienttesting.GetActionImpl); !ok || get.GetOptions.ResourceVersion != "0" {
			uncached++
		}
	}
	return all, uncached
}

// TestPollClaims follows a claim from its creation to its expansion.
func TestPollClaims(t *testing.T) {
	runWith(t, Config{PollClaims: true}, func(t *testing.T, w *world) {
		w.putStorage("1", v1.ClaimPending, "1Gi")
		w.store.Acquire(podWithClaim("p1"))
		time.Sleep(time.Hour)
		w.putStorage("2", v1.ClaimBound, "1Gi")
		time.Sleep(waitingPoll + time.Millisecond)
		w.wantStorage("2")

		// Upstream's kubelet reads the claim and the volume about 96 times an hour, from etcd.
		if all, uncached := w.requestsIn(time.Hour); all > 48 || uncached > 0 {
			t.Errorf("%d requests in an idle hour, %d of them uncached; want at most 48 and none", all, uncached)
		}

		// A change of the claim that leaves its binding alone, such as a new condition, costs nothing.
		w.putStorage("25", v1.ClaimBound, "1Gi")
		if _, uncached := w.requestsIn(idlePoll + time.Millisecond); uncached > 0 {
			t.Errorf("%d uncached requests after an irrelevant change, want none", uncached)
		}

		w.putStorage("30", v1.ClaimBound, "2Gi")
		time.Sleep(idlePoll + time.Millisecond)
		w.wantStorage("30")
		if all, _ := w.requestsIn(time.Hour); all > 55 {
			t.Errorf("%d requests in an hour for an expansion that never completes, want at most 55", all)
		}

		// A version may be older than the stored one after a restore of etcd.
		w.putStorage("3", v1.ClaimBound, "2Gi")
		time.Sleep(idlePoll + time.Millisecond)
		w.wantStorage("3")

		w.putStorage("4", v1.ClaimBound, "1Gi")
		w.store.Acquire(podWithClaim("p2"))
		w.wantStorage("4") // a new pod does not wait for the next poll

		if got := w.called("list persistentvolumeclaims") + w.called("list persistentvolumes"); got != 0 {
			t.Errorf("%d lists, which the node authorizer forbids", got)
		}
	})
}

// After a restore of etcd, a pod returns whose claim has the name of a later one. The node authorizer has not seen it yet.
func TestNewPodGetsNoCachedClaim(t *testing.T) {
	runWith(t, Config{PollClaims: true}, func(t *testing.T, w *world) {
		w.putStorage("20", v1.ClaimBound, "1Gi")
		w.store.Acquire(podWithClaim("later"))
		w.wantStorage("20")

		w.fail(apierrors.NewForbidden(resources[podvolumes.RefClaim], "c", errors.New("no relationship found")))
		w.store.Acquire(podWithClaim("restored"))
		if claim, err := w.store.GetClaim(t.Context(), "ns", "c"); !apierrors.IsForbidden(err) {
			t.Errorf("got %v, %v; want the API server's error", claim, err)
		}

		w.notified()
		w.fail(nil)
		time.Sleep(time.Minute)
		w.wantNotified("later", "restored") // although the claim is unchanged
		w.wantStorage("20")

		// Without a new pod, an outage takes the claim from nobody.
		w.fail(errors.New("connection refused"))
		time.Sleep(time.Hour)
		w.wantStorage("20")
	})
}
