package reconciler

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A restore of the API returns a PV to the time when it was offered.
func TestOlderVersionOfPVIsWithdrawn(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	pv := n.use("a")
	n.stop()
	n.edit(pv, unbind, func(pv *v1.PersistentVolume) { delete(pv.Annotations, localpv.AnnLastClaim) })
	n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")
}

// An export of a PV is applied after its disk was given to another claim.
func TestCopyOfOldPVPermitsNoMountOrWipe(t *testing.T) {
	n := newTestNode(t)
	n.class.DirtyVolumePolicy = settings.Wipe
	n.addDevice("a")
	export := n.use("a")
	testkit.Must(t, n.r.CheckMount(export))
	n.awaitWiped("a", n.edit(export, release))
	n.deletePV(n.use("a"))
	n.stop()

	copied, err := n.api.create(export)
	testkit.Must(t, err)
	n.awaitIntact("a", lifecycle.StateFailed, "older backup or an export")
	if n.r.CheckMount(copied) == nil {
		t.Error("a pod may mount the data of another claim")
	}
	n.edit(copied, release)
	n.awaitIntact("a", lifecycle.StateFailed, "older backup or an export")
}

// loseAPI deletes PVs as a restore of an empty store does, while the provisioner is down.
func (n *testNode) loseAPI(pvs ...*v1.PersistentVolume) {
	n.stop()
	for _, pv := range pvs {
		n.deletePV(pv)
	}
}

func TestHeir(t *testing.T) {
	recovers := func(claim *v1.PersistentVolumeClaim, name string) {
		claim.Annotations = map[string]string{lifecycle.AnnRecover: name}
	}
	for name, test := range map[string]struct {
		standalone bool
		// change edits a new claim that has the name of the old one. volume is the name of the old claim's data.
		change   func(claim *v1.PersistentVolumeClaim, volume string)
		inherits bool
	}{
		"the same name on a standalone node": {true, func(*v1.PersistentVolumeClaim, string) {}, true},
		"the same name in a cluster":         {false, func(*v1.PersistentVolumeClaim, string) {}, false},
		"the annotation":                     {false, recovers, true},
		"the annotation in another namespace": {false, func(claim *v1.PersistentVolumeClaim, volume string) {
			recovers(claim, volume)
			claim.Namespace = "other"
		}, false},
		"a claim that declines": {true, func(claim *v1.PersistentVolumeClaim, _ string) { recovers(claim, lifecycle.RecoverNone) }, false},
		"a claim with a volume": {true, func(claim *v1.PersistentVolumeClaim, _ string) { claim.Spec.VolumeName = "other" }, false},
		"a terminating claim":   {true, func(claim *v1.PersistentVolumeClaim, _ string) { claim.DeletionTimestamp = new(metav1.Now()) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.installation.Standalone = test.standalone
			n.addDevice("a")
			old := n.use("a")
			n.loseAPI(old)
			claim := claimOf(old)
			claim.UID = "heir"
			test.change(claim, "pvc-"+string(localpv.ClaimUID(old)))
			n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")

			n.add(claim)
			if !test.inherits {
				n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")
				return
			}
			if got := n.r.Reserved(claim); got != n.hostPath("a") {
				t.Errorf("Reserved: got %q, want %q", got, n.hostPath("a"))
			}
			n.awaitIntact("a", lifecycle.StateBound, "")
			if pv := n.pv("a"); localpv.ClaimUID(pv) != claim.UID || pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimRetain {
				t.Errorf("got %+v, want a PV of the heir with the policy Retain", pv.Spec)
			}
		})
	}
}

func TestHeirOfTwoDisksGetsNeither(t *testing.T) {
	n := newTestNode(t)
	n.installation.Standalone = true
	n.addDevice("a")
	n.addDevice("b")
	a, b := n.use("a"), n.use("b")
	n.loseAPI(a, b)
	claim := claimOf(a)
	claim.UID = "heir"
	n.add(claim)
	n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")
	n.awaitWithheld("b", lifecycle.StateHeld, "a claim's data")
}

func TestClaimsThatCannotBeListed(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	n.loseAPI(n.use("a"))
	n.fail("list persistentvolumeclaims", errForbidden)
	n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")
	if got := n.countEvents(lifecycle.ReasonMissingAccess, "persistentvolumeclaims"); got != 1 {
		t.Errorf("the missing permission was reported %d times, want once", got)
	}
}

func TestEphemeralVolumeOfALostPodIsWiped(t *testing.T) {
	n := newTestNode(t)
	n.installation.Standalone = true
	n.addDevice("a")
	pv := n.edit(n.awaitOffer("a"), bind, func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef.Name = "job-scratch" })
	claim := claimOf(pv)
	claim.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: "job", Controller: new(true)}}
	n.add(claim)
	writeSecret(t, n.path("a"))
	n.awaitState("a", lifecycle.StateBound, "")

	n.loseAPI(pv)
	testkit.Must(t, n.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(t.Context(), claim.Name, metav1.DeleteOptions{}))
	n.awaitWiped("a")
}

func TestRenamedNode(t *testing.T) {
	n := newTestNode(t)
	n.class.DirtyVolumePolicy = settings.Wipe
	n.addDevice("free")
	n.addDevice("used")
	free, used := n.awaitOffer("free"), n.use("used")
	n.stop()
	oldName := n.object.Name
	n.object = nodeObject("renamed")
	n.add(n.object)

	t.Log("while the old Node exists, this host may be its clone")
	n.awaitState("free", lifecycle.StateFailed, "do not delete the Node first")
	n.wantExists(free)

	testkit.Must(t, n.client.CoreV1().Nodes().Delete(t.Context(), oldName, metav1.DeleteOptions{}))
	n.awaitOffer("free", free)
	n.awaitIntact("used", lifecycle.StateFailed, "another node name")
	n.wantExists(used)
}
