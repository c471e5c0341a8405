package reconciler

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const claimName = "shop/db" // see bind

// cloneDevice returns a new device with the content of device.
func cloneDevice(t *testing.T, device string) string {
	clone := testenv.LoopDevice(t, deviceSize)
	disktest.Run(t, "dd", "if="+device, "of="+clone, "bs=1M", "conv=fsync", "status=none")
	return clone
}

// useFormatted binds a new device, whose tenant creates a filesystem.
func (n *testNode) useFormatted(entry string) (device string, _ *v1.PersistentVolume) {
	n.t.Helper()
	device = n.addDevice(entry)
	n.edit(n.awaitOffer(entry), bind)
	disktest.Mkfs(n.t, "ext4", device)
	writeSecret(n.t, device)
	n.awaitState(entry, lifecycle.StateBound, "")
	return device, n.pv(entry)
}

func (n *testNode) assign(entry string) {
	n.t.Helper()
	n.await(entry+" is assigned", func() error { return n.r.Assign(n.t.Context(), n.hostPath(entry), claimName) })
	n.awaitIntact(entry, lifecycle.StateBound, "")
	testkit.Must(n.t, n.checkDisk(entry))
}

func (n *testNode) wantAssignRejected(entry, claim, why string) {
	n.t.Helper()
	n.await("the assignment is rejected: "+why, func() error {
		err := n.r.Assign(n.t.Context(), n.hostPath(entry), claim)
		if err == nil {
			n.t.Fatalf("%s was assigned to %s", entry, claim)
		}
		if !strings.Contains(err.Error(), why) {
			return err
		}
		return nil
	})
}

func (n *testNode) wantAssignHint(entry string) {
	n.t.Helper()
	for _, s := range n.r.Entries() {
		if s.Path == n.hostPath(entry) && !strings.Contains(string(s.Hint), "assign "+s.Path+" "+claimName) {
			n.t.Errorf("the status has no command: %s", s.Explain())
		}
	}
}

func TestClonedDisk(t *testing.T) {
	n := newTestNode(t)
	n.class = settings.Class{DirtyVolumePolicy: settings.Wipe, AllowedSignatures: []string{"*"}}
	original, pv := n.useFormatted("a")

	n.addDevice("a")
	n.wantAssignRejected("a", claimName, "is empty")
	disktest.Mkfs(t, "ext4", n.path("a"))
	n.wantAssignRejected("a", claimName, "nor a copy")

	n.link(cloneDevice(t, original), "a")
	n.awaitIntact("a", lifecycle.StateFailed, "cannot determine")
	n.wantAssignHint("a")
	n.wantAssignRejected("a", "shop/other", "not bound to that claim")
	n.assign("a")
	n.assign("a")

	t.Log("the original is held, and the clone is wiped at its release")
	n.link(original, "old")
	n.awaitWithheld("old", lifecycle.StateHeld, "before it got a copy")
	n.awaitWiped("a", n.edit(pv, release))
	n.awaitWithheld("old", lifecycle.StateHeld, "before it got a copy")
	n.wipe("old")
}

func TestClonedRawDisk(t *testing.T) {
	n := newTestNode(t)
	n.class.VolumeMode = v1.PersistentVolumeBlock
	original, other := n.addDevice("a"), n.addDevice("b")
	for _, entry := range []string{"a", "b"} {
		n.use(entry)
		writeHeader(t, n.path(entry), "header")
	}
	n.unlink("b")
	n.link(other, "a")
	n.wantAssignRejected("a", claimName, "has the data of claim")

	n.link(cloneDevice(t, original), "a")
	n.awaitIntact("a", lifecycle.StateFailed, "put the volume back")
	n.wantAssignHint("a")
	n.assign("a")
}

// A move has a claim whose disk was on the node from. The node to has the same API, and no entry yet.
type move struct {
	from, to *testNode
	device   string
	pv       *v1.PersistentVolume
}

func newMove(t *testing.T) move {
	m := move{from: newTestNode(t), to: newTestNode(t)}
	m.device, m.pv = m.from.useFormatted("a")
	m.from.stop()
	m.to.api = m.from.api
	m.to.object = nodeObject("spare")
	return m
}

// setOldNodeReady makes the old node's Node ready.
func (m move) setOldNodeReady() {
	node := nodeObject(m.from.object.Name)
	node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}
	testkit.Must(m.to.t, m.to.client.Tracker().Update(v1.SchemeGroupVersion.WithResource("nodes"), node, ""))
}

func (m move) wantMoved() {
	m.to.t.Helper()
	m.to.awaitIntact("b", lifecycle.StateBound, "")
	switch pv := m.to.pv("b"); {
	case len(m.to.api.list()) != 1 || pv.Name != m.pv.Name || localpv.ClaimUID(pv) != localpv.ClaimUID(m.pv):
		m.to.t.Fatalf("got the PVs %v, want only %s with its claim", m.to.api.list(), m.pv.Name)
	case localpv.Elsewhere(pv, m.to.object) || localpv.Hidden(pv, m.to.object.Name) || !localpv.Owned(pv, m.to.object):
		m.to.t.Fatalf("the PV is not the new node's: %v", pv)
	case pv.Spec.PersistentVolumeReclaimPolicy != m.pv.Spec.PersistentVolumeReclaimPolicy:
		m.to.t.Fatalf("the reclaim policy is now %s", pv.Spec.PersistentVolumeReclaimPolicy)
	}
}

func TestMovedDisk(t *testing.T) {
	for _, policy := range []settings.Policy{settings.Hold, settings.Wipe, settings.Offer} {
		for _, isClone := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, clone %t", policy, isClone), func(t *testing.T) {
				m := newMove(t)
				n := m.to
				if policy != settings.Hold {
					n.class = settings.Class{DirtyVolumePolicy: policy, AllowedSignatures: []string{"*"}}
				}
				if isClone {
					m.device = cloneDevice(t, m.device)
				}
				n.link(m.device, "b")
				n.awaitWithheld("b", lifecycle.StateInUse, "claim "+claimName)
				n.wantAssignHint("b")
				n.wantWipeRejected("b")
				n.wantAssignRejected("b", "shop/other", "no bound PersistentVolume")
				n.wantExists(m.pv)

				n.assign("b")
				m.wantMoved()
				n.awaitWiped("b", n.edit(m.pv, release))
			})
		}
	}
}

// The disks of two claims have the same filesystem UUID, and both have left their node.
func TestMovedTwins(t *testing.T) {
	newTwins := func(t *testing.T) (m move, twin string) {
		m = move{from: newTestNode(t), to: newTestNode(t)}
		m.device, m.pv = m.from.useFormatted("a")
		twin = m.from.addDevice("twin")
		m.from.edit(m.from.awaitOffer("twin"), bind, func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef.Name = "twin" })
		disktest.Run(t, "dd", "if="+m.device, "of="+twin, "bs=1M", "conv=fsync", "status=none")
		m.from.awaitState("twin", lifecycle.StateBound, "")
		m.from.stop()
		m.to.api, m.to.object = m.from.api, nodeObject("spare")
		return m, twin
	}

	t.Run("serial numbers tell them apart", func(t *testing.T) {
		m, twin := newTwins(t)
		n := m.to
		n.link(m.device, "b")
		n.link(twin, "c")
		n.awaitWithheld("b", lifecycle.StateInUse, "disk of claim "+claimName+",")
		n.awaitWithheld("c", lifecycle.StateInUse, "disk of claim shop/twin,")
		n.wantAssignRejected("c", claimName, "no bound PersistentVolume")
		n.assign("b")
	})
	t.Run("a copy may be of either", func(t *testing.T) {
		m, twin := newTwins(t)
		n := m.to
		n.link(cloneDevice(t, twin), "b")
		n.awaitWithheld("b", lifecycle.StateInUse, "several disks have this identity")

		t.Log("the operator chooses the wrong claim, and deletes it")
		n.assign("b")
		released := n.edit(m.pv, release)
		n.awaitIntact("b", lifecycle.StateFailed, "not wiped")
		n.deletePV(n.edit(m.from.pv("twin"), retain, release))
		n.awaitIntact("b", lifecycle.StateFailed, "nothing proves")
		n.wipe("b", released)
	})
}

func TestMovedDiskIsGivenUp(t *testing.T) {
	m := newMove(t)
	n := m.to
	testkit.Must(t, n.client.CoreV1().Nodes().Delete(t.Context(), m.from.object.Name, metav1.DeleteOptions{}))
	n.class = settings.Class{DirtyVolumePolicy: settings.Wipe, AllowedSignatures: []string{"*"}}
	n.link(m.device, "b")
	repair := n.fail("list other persistentvolumes", errors.New("connection refused"))
	n.awaitWithheld("b", lifecycle.StateFailed, "connection refused")
	repair()

	n.edit(m.pv, retain, release)
	n.awaitWithheld("b", lifecycle.StateInUse, m.pv.Name)
	n.wantWipeRejected("b")
	n.deletePV(m.pv)
	n.awaitWithheld("b", lifecycle.StateHeld, claimName)
	n.wipe("b")
}

func TestOldNodeIsReady(t *testing.T) {
	t.Run("the disk", func(t *testing.T) {
		m := newMove(t)
		m.setOldNodeReady()
		n := m.to
		n.link(m.device, "b")
		n.awaitWithheld("b", lifecycle.StateInUse, "does not report")
		n.wantWipeRejected("b")
		n.wantAssignRejected("b", claimName, "remove the disk there")

		n.edit(m.pv, func(pv *v1.PersistentVolume) { pv.Annotations[localpv.AnnCondition] = lifecycle.ReasonVanished })
		n.settle()
		n.wantAssignHint("b")
		n.assign("b")
		m.wantMoved()
	})
	t.Run("a copy", func(t *testing.T) {
		m := newMove(t)
		m.setOldNodeReady()
		m.to.link(cloneDevice(t, m.device), "b")
		m.to.awaitWithheld("b", lifecycle.StateHeld, "is not empty")
		m.to.wipe("b")
	})
	t.Run("a template's identity", func(t *testing.T) {
		m := newMove(t)
		m.setOldNodeReady()
		second := m.pv.DeepCopy()
		second.Name = "second"
		_, err := m.to.api.create(second)
		testkit.Must(t, err)
		m.to.link(m.device, "b")
		m.to.wipe("b")
	})
	t.Run("prepared data", func(t *testing.T) {
		m := newMove(t)
		m.setOldNodeReady()
		m.to.class = settings.Class{DirtyVolumePolicy: settings.Offer, AllowedSignatures: []string{"*"}}
		m.to.link(m.device, "b")
		m.to.awaitOffer("b")
	})
}

// The old node has a record of the claim, whose volumeName is the name that the node would give a PV.
func TestOldNodeDoesNotTakeTheClaimBack(t *testing.T) {
	m := newMove(t)
	m.to.link(cloneDevice(t, m.device), "b")
	m.to.assign("b")
	m.from.add(&v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", UID: localpv.ClaimUID(m.pv)},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: m.pv.Name, StorageClassName: new(className)},
		Status:     v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	})
	m.from.awaitWithheld("a", lifecycle.StateInUse, "claim "+claimName)
	m.wantMoved()
}

// The disk leaves a node before its wipe, serves a claim on another node, and returns.
func TestDiskReturnsToItsPendingWipe(t *testing.T) {
	m := move{from: newTestNode(t), to: newTestNode(t)}
	n := m.to
	n.object, n.api = nodeObject("spare"), m.from.api
	disk := disktest.Loop(t, deviceSize)
	n.link(disk.Path, "b")
	released := n.queueWipe("b")
	n.stop()
	n.busyCleaners = false

	disk.Reattach()
	m.from.link(disk.Path, "a")
	m.from.edit(m.from.awaitOffer("a"), bind)
	disktest.Mkfs(t, "ext4", disk.Path)
	writeSecret(t, disk.Path)
	m.from.awaitState("a", lifecycle.StateBound, "")
	m.pv = m.from.pv("a")
	m.from.stop()

	disk.Reattach()
	n.link(disk.Path, "b")
	n.awaitIntact("b", lifecycle.StateFailed, "claim "+claimName)
	n.wantAssignRejected("b", claimName, "set that to Retain, and delete it")
	n.edit(released, retain)
	n.settle()
	n.deletePV(released)
	n.assign("b")
	m.wantMoved()
}

// Each effect of an assignment fails once, before or after it has taken place, and the provisioner restarts.
func TestAssignmentIsInterrupted(t *testing.T) {
	for _, takesEffect := range []bool{false, true} {
		for step, reached := 0, true; reached; step++ {
			t.Run(fmt.Sprintf("step %d, effect %t", step, takesEffect), func(t *testing.T) {
				reached = false
				m := newMove(t)
				n := m.to
				n.link(m.device, "b")
				n.awaitWithheld("b", lifecycle.StateInUse, claimName)
				count := 0
				n.intercept = func(_ string, effect func() error) error {
					defer func() { count++ }()
					if count < step {
						return effect()
					}
					if count == step && takesEffect {
						_ = effect() // The provisioner does not learn the result.
					}
					reached = true
					return errors.New("crashed")
				}
				_ = n.r.Assign(t.Context(), n.hostPath("b"), claimName) // The state after the restart is what counts.
				n.intercept = func(_ string, effect func() error) error { return effect() }
				n.stop()
				n.settle()
				if pv, err := n.api.get(m.pv.Name); err == nil && pv.UID == m.pv.UID {
					n.assign("b") // The decision was not saved.
				}
				m.wantMoved()
			})
		}
	}
}

func TestAssignmentWithoutPermission(t *testing.T) {
	m := newMove(t)
	n := m.to
	n.link(m.device, "b")
	repair := n.fail("patch persistentvolumes", apierrors.NewForbidden(v1.Resource("persistentvolumes"), m.pv.Name, errors.New("RBAC")))
	n.wantAssignRejected("b", claimName, "keeps trying")
	n.wantExists(m.pv)
	n.wantWipeRejected("b")
	repair()
	m.wantMoved()
}
