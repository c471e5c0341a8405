package reconciler

import (
	"errors"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var errForbidden = apierrors.NewForbidden(v1.Resource("objects"), "", errors.New("not in the role"))

func TestNoOfferWithoutRecord(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	repair := n.fail("save record", syscall.ENOSPC)
	n.awaitState("a", lifecycle.StateFailed, "no space")
	n.wantNoPV("a")
	repair()
	n.awaitOffer("a")
}

// The provisioner stops after the request, and a claim comes and goes meanwhile.
func TestPVMayExistDespiteAnError(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	n.silentWatch = true
	n.intercept = func(op string, effect func() error) error {
		if err := effect(); err != nil || op != "create persistentvolumes" {
			return err
		}
		return apierrors.NewTimeoutError("the response was lost", 0)
	}
	n.awaitState("a", lifecycle.StateFailed, "the response was lost")
	n.stop()
	writeSecret(t, n.path("a"))
	n.deletePV(n.edit(n.pv("a"), bind, release))

	n.silentWatch = false
	n.awaitWiped("a")
}

func TestRejectedPVLeavesNoRecord(t *testing.T) {
	for _, err := range []error{errForbidden, syscall.ECONNREFUSED} {
		n := newTestNode(t)
		n.addDevice("a")
		n.fail("create persistentvolumes", err)
		n.awaitState("a", lifecycle.StateFailed, err.Error())
		if records := n.allRecords(); len(records) > 0 {
			t.Errorf("%v: got the records %+v, want none", err, records)
		}
	}
}

func TestNameOfAnotherVolume(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	other := n.createPV(localpv.Name("a", n.object.Name, className), n.hostDir+"-elsewhere")
	if got, want := n.awaitOffer("a").Name, localpv.FallbackName(n.hostPath("a"), n.object.Name, className); got != want {
		t.Errorf("got the name %s, want %s", got, want)
	}
	n.wantExists(other)
}

// Upstream's provisioner has created the PV during a handover, and the watch is behind.
func TestUnseenPVGetsNoTwin(t *testing.T) {
	n := newTestNode(t)
	n.settle()
	n.silentWatch = true
	n.addDevice("a")
	n.upstreamPV("a")
	n.settle()
	if pvs := n.api.list(); len(pvs) != 1 {
		t.Errorf("the disk has %d PVs, want 1", len(pvs))
	}
}

func TestOwnerIsThePresentNode(t *testing.T) {
	n := newTestNode(t)
	n.settings.SetPVOwnerRef = true
	n.addDevice("a")
	recreated := n.object.DeepCopy()
	recreated.UID = "00000000-0000-0000-0000-000000000002"
	testkit.Must(t, n.client.Tracker().Update(v1.SchemeGroupVersion.WithResource("nodes"), recreated, ""))
	if got := n.awaitOffer("a").OwnerReferences[0].UID; got != recreated.UID {
		t.Errorf("got the owner %s, want %s", got, recreated.UID)
	}
}

func TestPoliciesForForeignData(t *testing.T) {
	n := newTestNode(t)
	disktest.Mkfs(t, "ext4", n.addDevice("formatted"))
	writeSecret(t, n.path("formatted"))
	mounted := n.addDevice("mounted")
	disktest.Mkfs(t, "ext4", mounted)
	disktest.Mount(t, mounted, t.TempDir(), "ext4")
	n.addTmpfs("files")
	writeSecret(t, n.path("files"))
	n.awaitWithheld("formatted", lifecycle.StateHeld, "ext4")
	n.awaitWithheld("files", lifecycle.StateHeld, "not empty")

	n.stop()
	n.class.DirtyVolumePolicy = settings.Offer
	n.awaitOffer("files")
	n.awaitWithheld("formatted", lifecycle.StateHeld, "allowedSignatures")

	n.stop()
	n.class = settings.Class{
		DirtyVolumePolicy: settings.Wipe,
		AllowedSignatures: []string{"ext4"},
		BlockCleaner:      &cleaner.Spec{Method: cleaner.Mkfs, FSType: "ext4"},
	}
	n.awaitWiped("formatted")
	n.awaitState("mounted", lifecycle.StateInUse, "")
	n.wantNoPV("mounted")
	for _, entry := range []string{"mounted", "files", "absent"} {
		n.wantWipeRejected(entry)
	}
	wantSecret(t, n.path("files"), true)
}

func TestWrittenWhileOffered(t *testing.T) {
	forEachKind(t, func(t *testing.T, n *testNode) {
		n.class = settings.Class{DirtyVolumePolicy: settings.Wipe, AllowedSignatures: []string{"*"}}
		for _, isDown := range []bool{false, true} {
			n.awaitOffer("a")
			if isDown {
				n.stop()
			}
			writeSecret(t, n.path("a"))
			n.awaitWithheld("a", lifecycle.StateHeld, "while no claim had it")
			n.wipe("a")
		}
	})
}

// The cache still shows the PV as available, so the claim's first write looks like another user's.
func TestWriteOfUnseenClaimIsNotPreserved(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	pv := n.awaitOffer("a")
	n.silentWatch = true
	n.edit(pv, bind)
	writeSecret(t, n.path("a"))
	n.settle()

	n.silentWatch = false
	n.awaitState("a", lifecycle.StateBound, "")
	n.awaitWiped("a", n.edit(pv, release))
}

func TestPVBoundDuringWithdrawalIsKept(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	pv := n.awaitOffer("a")
	n.before("delete persistentvolumes", func() { n.edit(pv, bind) })
	n.unlink("a")
	n.awaitState("a", lifecycle.StateVanished, "")
	n.wantExists(pv)
}

// The volume controller binds the PV before the provisioner can withdraw it.
func TestDataFromBeforeTheClaimIsPreserved(t *testing.T) {
	bindAfterWrite := func(n *testNode) *v1.PersistentVolume {
		n.addDevice("a")
		pv := n.awaitOffer("a")
		writeSecret(n.t, n.path("a"))
		n.edit(pv, bind, func(pv *v1.PersistentVolume) { pv.Status.Phase = v1.VolumeAvailable })
		n.awaitState("a", lifecycle.StateBound, "")
		n.wantEvent(lifecycle.ReasonPreserved, "while no claim had it")
		return n.edit(pv, release)
	}
	t.Run("by the reclaim policy", func(t *testing.T) {
		n := newTestNode(t)
		pv := bindAfterWrite(n)
		n.awaitIntact("a", lifecycle.StateReleased, "retained")
		n.awaitWiped("a", n.edit(pv, unretain))
	})
	t.Run("by the record, under upstream's role", func(t *testing.T) {
		n := newTestNode(t)
		n.fail("patch persistentvolumes", errForbidden)
		pv := bindAfterWrite(n)
		n.awaitIntact("a", lifecycle.StateHeld, "retained")
		if got := n.countEvents(lifecycle.ReasonMissingAccess, "verbs: [patch]"); got != 1 {
			t.Errorf("the missing permission was reported %d times, want once", got)
		}
		n.wipe("a", pv)
	})
}

func TestClassBecomesRetainBeforeTheClaim(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	pv := n.awaitOffer("a")
	n.stop()
	n.storageClass.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain)
	writeSecret(t, n.path("a"))
	n.edit(pv, bind, release)
	n.awaitIntact("a", lifecycle.StateReleased, "retained")
	if got := n.pv("a").Spec.PersistentVolumeReclaimPolicy; got != v1.PersistentVolumeReclaimRetain {
		t.Errorf("got the policy %s, want Retain", got)
	}
}
