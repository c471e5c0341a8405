package reconciler

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// In a cluster, the kubelet reads the records itself. The provisioner has not seen the restored PV.
func TestKubeletReadsTheRecords(t *testing.T) {
	forEachKind(t, func(t *testing.T, n *testNode) {
		// check is the kubelet's check, on a host where the discovery directory is at hostDir.
		check := func(pv *v1.PersistentVolume) error {
			testkit.Must(t, os.Symlink(n.dir, n.hostDir))
			defer func() { testkit.Must(t, os.Remove(n.hostDir)) }()
			return localvolume.CheckRecords(pv)
		}
		wantStale := func(when string, pv *v1.PersistentVolume) {
			t.Helper()
			if err := check(pv); !errors.Is(err, localvolume.ErrStale) {
				t.Errorf("%s: got %v, want ErrStale", when, err)
			}
		}

		offered := n.awaitOffer("a").DeepCopy()
		justBound := offered.DeepCopy()
		bind(justBound)
		testkit.Must(t, check(justBound))

		snapshot := n.use("a").DeepCopy()
		testkit.Must(t, check(snapshot))
		recreated := snapshot.DeepCopy()
		recreated.UID = "recreated"
		testkit.Must(t, check(recreated))
		justBound.Spec.ClaimRef.UID = "another"
		wantStale("offered in the snapshot, and bound again after the restore", justBound)

		released := n.edit(snapshot.DeepCopy(), release)
		n.busyCleaners = true
		n.awaitState("a", lifecycle.StateCleaning, "")
		wantStale("during the wipe", snapshot)
		n.busyCleaners = false
		n.awaitWiped("a", released)
		wantStale("after the wipe", snapshot)
		testkit.Must(t, check(n.use("a")))
		wantStale("with the next claim's data", snapshot)

		// The PVs of upstream and of earlier releases name no records.
		delete(snapshot.Annotations, localvolume.AnnRecords)
		testkit.Must(t, check(snapshot))
	})
}

func TestFilesystemUUIDIsRecordedOncePerClaim(t *testing.T) {
	n := newTestNode(t)
	device := n.addDevice("a")
	pv := n.edit(n.awaitOffer("a"), bind)
	n.awaitState("a", lifecycle.StateBound, "")

	// format returns the new UUID, once the PV's identity has it.
	format := func() string {
		disktest.Run(t, "mkfs.ext4", "-qF", device)
		uuid := diskprobe.New().Inspect(t.Context(), device).Identity.FilesystemUUID
		n.await("the identity has the UUID", func() error {
			id, err := diskprobe.ParseIdentity(n.pv("a").Annotations[localpv.AnnIdentity])
			if err == nil && id.FilesystemUUID != uuid {
				return fmt.Errorf("got %q, want %q", id.FilesystemUUID, uuid)
			}
			return err
		})
		return uuid
	}
	wantRecorded := func(want string) {
		t.Helper()
		n.settle()
		if got := n.pv("a").Annotations[localvolume.AnnFilesystemUUID]; got != want || want == "" {
			t.Errorf("the PV records the filesystem %q, want %q", got, want)
		}
	}

	first := format()
	wantRecorded(first)
	second := format()
	wantRecorded(first)
	n.edit(pv, func(pv *v1.PersistentVolume) { pv.Annotations[localvolume.AnnFilesystemUUID] = "" })
	wantRecorded(second)

	// An operator reclaims the retained disk by hand.
	n.edit(pv, func(pv *v1.PersistentVolume) {
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
		release(pv)
	})
	n.awaitState("a", lifecycle.StateReleased, "")
	third := format()
	n.edit(pv, func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef, pv.Status.Phase = nil, v1.VolumeAvailable })
	wantRecorded(third)
}

func TestRemedyOfAFilesystemThatIsShutDown(t *testing.T) {
	n := newTestNode(t)
	device := n.addFilesystem("a")
	n.use("a")
	disktest.ShutDown(t, n.path("a"))
	n.awaitState("a", lifecycle.StateVanished, "shut down")
	if got := n.r.Entries()[0].Hint; !strings.HasPrefix(string(got), "stop its pods") {
		t.Errorf("got the remedy %q, want it to begin with the pods", got)
	}

	disktest.Unmount(t, n.path("a"))
	disktest.Mount(t, device, n.path("a"), "ext4")
	n.awaitState("a", lifecycle.StateBound, "")
}
