package reconciler

import (
	"errors"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBareMountPointIsNotWiped(t *testing.T) {
	n := newTestNode(t)
	device := n.addFilesystem("a")
	pv := n.use("a")
	disktest.Unmount(t, n.path("a"))
	writeSecret(t, n.path("a"))
	n.edit(pv, release)
	n.awaitIntact("a", lifecycle.StateVanished, "not a mount point")
	n.wantExists(pv)

	disktest.Mount(t, device, n.path("a"), "ext4")
	n.awaitWiped("a", pv)
}

func TestAnotherDiskAtThePathIsNotWiped(t *testing.T) {
	n := newTestNode(t)
	original := n.addDevice("a")
	pv := n.use("a")
	other := n.addDevice("a")
	writeSecret(t, other)
	n.edit(pv, release)
	n.awaitIntact("a", lifecycle.StateFailed, "put the volume back")
	n.wantEvent(lifecycle.ReasonReplaced, "")
	n.wantWipeRejected("a")

	t.Log("the wipe remains due after the PV is deleted and the disk is renamed")
	n.unlink("a")
	n.deletePV(pv)
	n.link(original, "renamed")
	n.awaitWiped("renamed")
	wantSecret(t, other, true)
}

// The kubelet follows the link, so the claim's pod writes to the spare disk.
func TestLinksSwappedUnderABoundVolume(t *testing.T) {
	n := newTestNode(t)
	own, spare := n.addDevice("bound"), n.addDevice("spare")
	n.awaitOffer("spare")
	bound := n.use("bound")

	n.stop()
	n.link(spare, "bound")
	n.link(own, "spare")
	writeSecret(t, n.path("bound"))
	n.awaitState("bound", lifecycle.StateFailed, "put the volume back")
	n.awaitWithheld("spare", lifecycle.StateInUse, bound.Name)

	n.stop()
	n.link(own, "bound")
	n.link(spare, "spare")
	n.awaitWithheld("spare", lifecycle.StateHeld, "a claim's data")
	n.wipe("spare")
	wantSecret(t, own, true)
}

// Two disks without serial numbers are attached again, each in the other's place.
func TestMovedDiskOfAClaimIsNotWiped(t *testing.T) {
	n := newTestNode(t)
	own, spare := n.addVirtualDisk("bound"), n.addVirtualDisk("spare")
	n.awaitOffer("spare")
	bound := n.edit(n.awaitOffer("bound"), bind)
	n.awaitState("bound", lifecycle.StateBound, "")
	disktest.Mkfs(t, "ext4", own.Path)
	n.await("the filesystem is recorded", func() error {
		if n.pv("bound").Annotations[localvolume.AnnFilesystemUUID] == "" {
			return errors.New("the PV has no UUID")
		}
		return nil
	})

	n.stop()
	n.attach(own, "spare")
	n.attach(spare, "bound")
	n.awaitState("spare", lifecycle.StateInUse, bound.Name)
	n.wantWipeRejected("spare")
}

// releaseReplaced releases the PV of the entry "a", whose volume was replaced, and lets the grace period pass.
func (n *testNode) releaseReplaced(pv *v1.PersistentVolume) {
	n.t.Helper()
	n.awaitState("a", lifecycle.StateFailed, "put the volume back")
	n.edit(pv, release)
	n.settle()
	n.elapse(time.Minute)
}

func TestReleasedVolumeIsReplaced(t *testing.T) {
	t.Run("by a blank device", func(t *testing.T) {
		n := newTestNode(t)
		original := n.addDevice("a")
		pv := n.use("a")
		n.addDevice("a")
		n.releaseReplaced(pv)
		n.awaitWiped("a", pv)

		t.Log("the original is still wiped if it returns")
		n.link(original, "returned")
		n.awaitWiped("returned")
	})
	t.Run("by a device that only looks blank", func(t *testing.T) {
		n := newTestNode(t)
		n.addDevice("a")
		pv := n.use("a")
		writeSecret(t, n.addDevice("a"))
		n.releaseReplaced(pv)
		n.awaitIntact("a", lifecycle.StateFailed, "the volume is not clean")
		n.wantExists(pv)
	})
	t.Run("by an empty filesystem", func(t *testing.T) {
		n := newTestNode(t)
		n.addFilesystem("a")
		pv := n.use("a")
		disktest.Unmount(t, n.path("a"))
		n.addFilesystem("a")
		testkit.Must(t, os.Chown(n.path("a"), 1000, 1000))
		n.releaseReplaced(pv)
		n.awaitWiped("a", pv)
		if info, err := os.Stat(n.path("a")); err != nil || info.Sys().(*syscall.Stat_t).Uid != 1000 {
			t.Errorf("the owner of the new filesystem was reset (%v)", err)
		}
	})
}

func podWithClaim(name, claim string, hasController bool) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
	pod.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: claim, Controller: &hasController}}
	return pod
}

// claimOf returns the claim that pv is bound to.
func claimOf(pv *v1.PersistentVolume) *v1.PersistentVolumeClaim {
	ref := pv.Spec.ClaimRef
	claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID}}
	claim.Spec.StorageClassName = new(className)
	return claim
}

// claimsAndPods returns the sorted names of the claims and pods in the API.
func (n *testNode) claimsAndPods() (names []string) {
	n.t.Helper()
	claims, err := n.client.CoreV1().PersistentVolumeClaims("shop").List(n.t.Context(), metav1.ListOptions{})
	testkit.Must(n.t, err)
	for _, claim := range claims.Items {
		names = append(names, claim.Name)
	}
	pods, err := n.client.CoreV1().Pods("shop").List(n.t.Context(), metav1.ListOptions{})
	testkit.Must(n.t, err)
	for _, pod := range pods.Items {
		names = append(names, pod.Name)
	}
	slices.Sort(names)
	return names
}

func TestClaimOfALostVolume(t *testing.T) {
	const grace = time.Hour
	all := []string{"db", "db-0", "debug", "web-0"}
	type state struct {
		n        *testNode
		original string // the device of the lost volume
		claim    *v1.PersistentVolumeClaim
	}
	for name, test := range map[string]struct {
		policy settings.LostVolumePolicy
		change func(state) // after an empty filesystem has replaced the volume
		age    time.Duration
		reason string
		want   []string
	}{
		"is deleted with the pods that a controller recreates": {
			policy: settings.DeleteClaim, age: grace, reason: "its data is lost", want: []string{"debug", "web-0"},
		},
		"is kept without the policy": {
			policy: settings.Report, age: grace, reason: "its data is lost", want: all,
		},
		"is kept during the grace period": {
			policy: settings.DeleteClaim, age: grace / 2, reason: "put the volume back", want: all,
		},
		"is kept if the replacement has files": {
			policy: settings.DeleteClaim, age: grace, reason: "put the volume back", want: all,
			change: func(s state) { writeSecret(s.n.t, s.n.path("a")) },
		},
		"is kept if the original is at another path": {
			policy: settings.DeleteClaim, age: grace, reason: "put the volume back", want: all,
			change: func(s state) { disktest.Mount(s.n.t, s.original, s.n.path("b"), "ext4") },
		},
		"is kept if it is a new claim of that name": {
			policy: settings.DeleteClaim, age: grace, reason: "its data is lost", want: all,
			change: func(s state) { s.claim.UID = "successor" },
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.class = settings.Class{LostVolumePolicy: test.policy, LostVolumeGracePeriod: metav1.Duration{Duration: grace}}
			s := state{n: n, original: n.addFilesystem("a")}
			s.claim = claimOf(n.use("a"))
			n.elapse(10 * grace) // The grace period begins only with the replacement.

			disktest.Unmount(t, n.path("a"))
			n.addFilesystem("a")
			if test.change != nil {
				test.change(s)
			}
			n.add(s.claim, podWithClaim("db-0", "db", true), podWithClaim("debug", "db", false), podWithClaim("web-0", "web", true))
			n.awaitState("a", lifecycle.StateFailed, "put the volume back")
			n.elapse(test.age)
			n.awaitState("a", lifecycle.StateFailed, test.reason)
			if got := n.claimsAndPods(); !slices.Equal(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
