package reconciler

import (
	"errors"
	"fmt"
	"os"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	diskledger "github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/ledger"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestAnotherPVLeadsToAnOfferedVolume(t *testing.T) {
	// Each function adds the entry "a", and returns a second way to its storage. other is an unused path.
	for name, setUp := range map[string]func(n *testNode, other string) v1.PersistentVolumeSource{
		"a link to the device": func(n *testNode, other string) v1.PersistentVolumeSource {
			testkit.Must(n.t, os.Symlink(n.addDevice("a"), other))
			return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: other}}
		},
		"a partition": func(n *testNode, _ string) v1.PersistentVolumeSource {
			testenv.Need(n.t, "losetup")
			disk := disktest.Loop(n.t, deviceSize)
			n.link(disk.Path, "a")
			return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: disk.Partition(1, deviceSize/4, deviceSize/2)}}
		},
		"a directory in the mount, by its host path": func(n *testNode, _ string) v1.PersistentVolumeSource {
			n.addTmpfs("a")
			return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: n.hostPath("a/data")}}
		},
		"a hostPath above the source of a bind mount": func(n *testNode, other string) v1.PersistentVolumeSource {
			disktest.Tmpfs(n.t, other)
			disktest.Bind(n.t, other+"/share", n.path("a"))
			return v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: other}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			source := setUp(n, t.TempDir()+"/other")
			n.awaitOffer("a")
			n.stop()
			n.class.DirtyVolumePolicy = settings.Wipe // Earlier, the policy would have removed the partition.
			n.awaitOffer("a")

			byHand := n.claimByHand("", func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = source })
			n.awaitState("a", lifecycle.StateInUse, byHand.Name)
			n.wantNoPV("a")
			writeSecret(t, n.path("a"))
			n.deletePV(byHand)
			n.awaitWithheld("a", lifecycle.StateHeld, "wipe it")
		})
	}
}

func TestAnotherPVLeadsToAUsedVolume(t *testing.T) {
	n := newTestNode(t)
	device := n.addDevice("a")
	pv := n.use("a")
	byHand := n.claimByHand(device)
	n.edit(pv, release)
	n.awaitIntact("a", lifecycle.StateFailed, byHand.Name)
	n.deletePV(byHand)
	n.awaitIntact("a", lifecycle.StateHeld, "another PersistentVolume")
	n.wipe("a", pv)
}

// The watch delivers the creation and the deletion of the other PV before the next sync.
func TestClaimOfADeletedPVIsRecorded(t *testing.T) {
	n := newTestNode(t)
	device := n.addDevice("a")
	pv := n.use("a")
	n.deletePV(n.claimByHand(device))
	n.settle()
	n.edit(pv, release)
	n.awaitIntact("a", lifecycle.StateHeld, "another PersistentVolume")
}

// The policy Hold would offer a device that looks blank, and Wipe would erase it.
func TestNewDiskClaimedByHand(t *testing.T) {
	for _, policy := range []settings.Policy{settings.Hold, settings.Wipe} {
		t.Run(string(policy), func(t *testing.T) {
			n := newTestNode(t)
			n.class.DirtyVolumePolicy = policy
			writeSecret(t, n.addDevice("a"))
			byHand := n.claimByHand(n.hostPath("a"))
			n.awaitWithheld("a", lifecycle.StateInUse, byHand.Name)
			n.deletePV(n.edit(byHand, release))
			n.awaitWithheld("a", lifecycle.StateHeld, "retained")
			n.wipe("a")
		})
	}
}

func TestPoolOnAnEntry(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("a")
	writeSecret(t, n.path("a"))
	link := t.TempDir() + "/link"
	testkit.Must(t, os.Symlink(n.path("a"), link))
	n.class.DirtyVolumePolicy = settings.Wipe
	n.settings.DirectoryClassMap = map[string]dirpool.Class{"pool": {HostDir: link + "/pool"}}
	n.awaitWithheld("a", lifecycle.StateInUse, "directory volumes")
}

func TestDiskWithSeveralNames(t *testing.T) {
	n := newTestNode(t)
	device := n.addDevice("a")
	n.link(device, "b")
	n.awaitWiped("a", n.edit(n.use("a"), release))
	n.wantNoPV("b")

	t.Log("the disk remains its claim's without the name that its PV has")
	pv := n.use("a")
	n.stop()
	n.unlink("a")
	n.class.DirtyVolumePolicy = settings.Wipe
	n.awaitWithheld("b", lifecycle.StateInUse, pv.Name)
}

// Upstream creates a PV for each name of a disk.
func TestDiskWithSeveralPVs(t *testing.T) {
	n := newTestNode(t)
	device := n.addDevice("a")
	n.link(device, "b")
	n.link(device, "c")
	writeSecret(t, device)
	n.edit(n.upstreamPV("a"), bind, release)
	bound := n.edit(n.upstreamPV("b"), bind)
	n.upstreamPV("c")
	n.awaitIntact("a", lifecycle.StateFailed, bound.Name)
	n.wantNoPV("c")

	n.edit(bound, release)
	n.await("the disk has one PV", func() error {
		if pvs := n.api.list(); len(pvs) != 1 || pvs[0].Status.Phase != v1.VolumeAvailable {
			return fmt.Errorf("the entries are %+v", n.r.Entries())
		}
		return nil
	})
	wantSecret(t, device, false)
}

// A hidden PV has another node's labels, so the watch omits it.
func TestHiddenPV(t *testing.T) {
	t.Run("prevents an offer", func(t *testing.T) {
		n := newTestNode(t)
		byHand := n.claimByHand(n.addDevice("a"), hide)
		n.intercept = func(op string, effect func() error) error {
			if op == "create persistentvolumes" {
				t.Error("the disk was offered")
			}
			return effect()
		}
		n.awaitState("a", lifecycle.StateInUse, byHand.Name)
	})
	t.Run("prevents a wipe by policy", func(t *testing.T) {
		n := newTestNode(t)
		n.class.DirtyVolumePolicy = settings.Wipe
		n.addTmpfs("a")
		writeSecret(t, n.path("a"))
		byHand := n.claimByHand(n.hostPath("a"), hide)
		n.awaitWithheld("a", lifecycle.StateFailed, byHand.Name)
		if records := n.allRecords(); len(records) > 0 {
			t.Errorf("got %+v, want no wipe to be due", records)
		}
	})
	t.Run("is not taken for deleted", func(t *testing.T) {
		n := newTestNode(t)
		n.addDevice("a")
		pv := n.edit(n.use("a"), hide)
		n.stop()
		n.awaitIntact("a", lifecycle.StateBound, "")
		n.awaitWiped("a", n.edit(pv, release))
	})
}

func TestDirectoryOfAnotherProvisioner(t *testing.T) {
	first := newTestNode(t)
	first.addTmpfs("a")
	first.queueWipe("a")

	second := newTestNode(t)
	second.dir, second.hostDir, second.api = first.dir, first.hostDir, first.api
	second.awaitIntact("a", lifecycle.StateFailed, "another provisioner")
	if err := second.r.Ready(); !errors.Is(err, diskledger.ErrLocked) {
		t.Errorf("Ready: got %v, want %v", err, diskledger.ErrLocked)
	}
	first.stop()
	second.awaitWiped("a")
}

func TestPVOutsideEveryClassIsLeftAlone(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("deeper/down")
	writeSecret(t, n.path("deeper/down"))
	pv := n.edit(n.upstreamPV("deeper/down"), bind, release)
	n.awaitIntact("deeper/down", lifecycle.StateReleased, "no class")
	n.wantExists(pv)
}
