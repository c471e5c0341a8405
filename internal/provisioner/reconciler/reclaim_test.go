package reconciler

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestReleasedVolumeIsWipedAndOffered(t *testing.T) {
	forEachKind(t, func(t *testing.T, n *testNode) {
		for range 2 {
			old := n.edit(n.use("a"), release)
			pv := n.awaitWiped("a", old)
			var proof lifecycle.Proof
			testkit.Must(t, json.Unmarshal([]byte(pv.Annotations[localpv.AnnLastWipe]), &proof))
			if proof.PVUID != old.UID || proof.Verified == "" {
				t.Errorf("got the proof %+v, want one of the wipe of %s", proof, old.UID)
			}
		}
		if records := n.allRecords(); len(records) != 1 {
			t.Errorf("got the records %+v, want one", records)
		}
	})
}

func TestRetainedVolumeIsWipedOnlyOnRequest(t *testing.T) {
	forEachKind(t, func(_ *testing.T, n *testNode) {
		n.class.DirtyVolumePolicy = settings.Wipe
		pv := n.edit(n.use("a"), retain, release)
		n.awaitIntact("a", lifecycle.StateReleased, "retained")
		n.wantWipeRejected("a")

		n.deletePV(pv)
		n.awaitWithheld("a", lifecycle.StateHeld, "retained")
		n.wipe("a")
	})
}

func TestEmptiedMountPointIsOffered(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("a")
	n.deletePV(n.edit(n.use("a"), retain, release))
	n.awaitWithheld("a", lifecycle.StateHeld, "retained")
	testkit.Must(t, os.Remove(secretFile(n.path("a"))))
	n.awaitOffer("a")
}

func TestRootDirectoryIsReset(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("a")
	dir := n.path("a")
	testkit.Must(t, errors.Join(os.Chown(dir, 1000, 1000), unix.Chmod(dir, 0o750)))
	for _, retained := range []bool{false, true} {
		pv := n.edit(n.awaitOffer("a"), bind)
		testkit.Must(t, errors.Join(os.Chown(dir, 7, 7), unix.Chmod(dir, 0o2700), unix.Setxattr(dir, "trusted.note", []byte(secret), 0)))
		n.edit(pv, release)
		if retained { // The volume has no files, so it is offered without a wipe.
			n.deletePV(n.edit(pv, retain))
		}
		n.awaitOffer("a", pv)

		var stat unix.Stat_t
		testkit.Must(t, unix.Stat(dir, &stat))
		_, err := unix.Getxattr(dir, "trusted.note", nil)
		if stat.Uid != 1000 || stat.Gid != 1000 {
			t.Errorf("retained %t: got the owner %d:%d, want 1000:1000", retained, stat.Uid, stat.Gid)
		}
		if stat.Mode&0o7777 != 0o750 {
			t.Errorf("retained %t: got the mode %o, want 750", retained, stat.Mode&0o7777)
		}
		if !errors.Is(err, unix.ENODATA) {
			t.Errorf("retained %t: reading the attribute: got %v, want ENODATA", retained, err)
		}
	}
}

// A container can outlive its claim, as after the forced deletion of its pod.
func TestPodDelaysWipe(t *testing.T) {
	forEachKind(t, func(t *testing.T, n *testNode) {
		pv := n.use("a")
		var stopPod func()
		if device, err := os.Readlink(n.path("a")); err == nil {
			stopPod = disktest.PodWithDevice(t, n.podsDir, "pod-uid", pv.Name, device)
		} else {
			stopPod = disktest.PodWithMount(t, n.podsDir, "pod-uid", pv.Name, n.path("a"))
		}
		n.edit(pv, release)
		n.awaitIntact("a", lifecycle.StateReleased, "pod")
		n.wantEvent(lifecycle.ReasonInUse, "pod-uid")

		t.Log("neither a restart nor the deletion of the PV ends the wait")
		n.stop()
		n.deletePV(pv)
		n.awaitWithheld("a", lifecycle.StateInUse, "not wiped yet")
		stopPod()
		n.awaitWiped("a")
	})
}

// Without mount propagation, the provisioner sees only the name of a pod's mount point.
func TestMountPointOfPodDelaysWipe(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("a")
	pv := n.use("a")
	dir := n.podsDir + "/pod-uid/volumes/kubernetes.io~local-volume/" + pv.Name
	testkit.Must(t, os.MkdirAll(dir, 0o750))
	n.edit(pv, release)
	n.awaitIntact("a", lifecycle.StateReleased, "pod with UID pod-uid")
	testkit.Must(t, os.Remove(dir))
	n.awaitWiped("a", pv)
}

// The wipe has been queued for hours, and the watch has delivered nothing since.
func TestWipeIsConfirmedWithTheAPI(t *testing.T) {
	for name, test := range map[string]struct {
		change func(n *testNode, pv *v1.PersistentVolume, device string)
		want   string
	}{
		"the PV is retained": {
			func(n *testNode, pv *v1.PersistentVolume, _ string) { n.edit(pv, retain) },
			"has changed since it was released",
		},
		"another PV has the path": {
			func(n *testNode, _ *v1.PersistentVolume, _ string) { n.claimByHand(n.hostPath("a")) },
			"by-hand",
		},
		"another PV has the device": {
			func(n *testNode, _ *v1.PersistentVolume, device string) { n.claimByHand(device) },
			"by-hand",
		},
		"another PV has another entry of the device": {
			func(n *testNode, _ *v1.PersistentVolume, device string) {
				n.link(device, "b")
				n.claimByHand(n.hostPath("b"))
			},
			"by-hand",
		},
		"another PV names the disk by its identity": {
			func(n *testNode, pv *v1.PersistentVolume, _ string) {
				n.claimByHand(n.hostPath("former-name"), func(other *v1.PersistentVolume) {
					other.Annotations = map[string]string{localpv.AnnIdentity: pv.Annotations[localpv.AnnIdentity]}
				})
			},
			"by-hand",
		},
		"another PV has a path that cannot be resolved": {
			func(n *testNode, _ *v1.PersistentVolume, _ string) { n.claimByHand(deadShare(n.t) + "/link") },
			"by-hand may share its storage",
		},
		"the PVs cannot be listed": {
			func(n *testNode, _ *v1.PersistentVolume, _ string) { n.fail("list persistentvolumes", errInjected) },
			errInjected.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			device := n.addDevice("a")
			pv := n.queueWipe("a")
			n.silentWatch = true
			test.change(n, pv, device)
			n.settle()

			n.busyCleaners = false
			n.awaitIntact("a", lifecycle.StateFailed, test.want)
			n.wantExists(pv)
		})
	}
}

// deadShare returns the mount point of a FUSE filesystem whose server has exited.
func deadShare(t *testing.T) string {
	t.Helper()
	testenv.Need(t, "fuse")
	server, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	testkit.Must(t, err)
	defer server.Close()

	dir := t.TempDir()
	testkit.Must(t, unix.Mount("dead", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", server.Fd())))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func TestChangeStopsWipe(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*testNode, *v1.PersistentVolume)
		state  lifecycle.State
	}{
		"the PV is retained": {
			func(n *testNode, pv *v1.PersistentVolume) { n.edit(pv, retain) },
			lifecycle.StateReleased,
		},
		"another PV appears": {
			func(n *testNode, _ *v1.PersistentVolume) { n.claimByHand(n.hostPath("a")) },
			lifecycle.StateFailed,
		},
		"the path leads to another disk": {
			func(n *testNode, _ *v1.PersistentVolume) { n.addDevice("a") },
			lifecycle.StateFailed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.addDevice("a")
			test.change(n, n.queueWipe("a"))
			n.awaitState("a", test.state, "")
			if len(n.cleanings) > 0 {
				t.Error("the wipe continues")
			}
		})
	}
}

func TestPVThatBecomesAvailableDuringWipeIsWithdrawn(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	n.edit(n.queueWipe("a"), unbind)
	n.awaitWithheld("a", lifecycle.StateCleaning, "")
	n.busyCleaners = false
	n.awaitWiped("a")
}

// An operator deletes the PV during its wipe, and creates another to rescue what is left.
func TestRescueRevokesWipe(t *testing.T) {
	for name, restarts := range map[string]bool{"while the provisioner runs": false, "while it is down": true} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.addDevice("a")
			n.deletePV(n.queueWipe("a"))
			if restarts {
				n.stop()
			} else {
				n.awaitWithheld("a", lifecycle.StateCleaning, "")
			}
			rescue := n.claimByHand(n.hostPath("a"))
			n.awaitWithheld("a", lifecycle.StateInUse, rescue.Name)
			if len(n.cleanings) > 0 {
				t.Error("the wipe continues")
			}

			n.busyCleaners = false
			n.deletePV(n.edit(rescue, release))
			n.awaitWithheld("a", lifecycle.StateHeld, "retained")
		})
	}
}

// A checkpoint is valid only while nothing can have written to the part that is wiped.
func TestCheckpoint(t *testing.T) {
	checkpoint := cleaner.Checkpoint{Plan: "zero", Offset: deviceSize / 2}
	for name, test := range map[string]struct {
		interrupt func(*testNode, *v1.PersistentVolume)
		want      cleaner.Checkpoint
	}{
		"a restart": {func(n *testNode, _ *v1.PersistentVolume) { n.stop() }, checkpoint},
		"the PV is deleted unobserved": {func(n *testNode, pv *v1.PersistentVolume) {
			n.stop()
			n.deletePV(pv)
		}, cleaner.Checkpoint{}},
		"the PV is retained for a while": {func(n *testNode, pv *v1.PersistentVolume) {
			n.edit(pv, retain)
			n.awaitState("a", lifecycle.StateReleased, "retained")
			n.edit(pv, unretain)
		}, cleaner.Checkpoint{}},
		"a pod has the device for a while": {func(n *testNode, pv *v1.PersistentVolume) {
			stopPod := disktest.PodWithDevice(n.t, n.podsDir, "pod-uid", pv.Name, n.path("a"))
			n.cache.TouchAll()
			n.awaitState("a", lifecycle.StateReleased, "pod")
			stopPod()
		}, cleaner.Checkpoint{}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.addDevice("a")
			pv := n.queueWipe("a")
			id := n.allRecords()[0].ID
			n.cleanings[id].state.Checkpoint = &checkpoint
			n.cache.TouchAll()
			n.awaitState("a", lifecycle.StateCleaning, "")

			test.interrupt(n, pv)
			n.awaitState("a", lifecycle.StateCleaning, "")
			if got := n.cleanings[id].task.Record.Checkpoint; got != test.want {
				t.Errorf("the wipe resumes at %+v, want %+v", got, test.want)
			}
		})
	}
}

func TestFailedWipeKeepsThePV(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	repair := n.fail("clean", errInjected)
	pv := n.edit(n.use("a"), release)
	n.awaitIntact("a", lifecycle.StateFailed, errInjected.Error())
	n.wantExists(pv)
	if got := n.pv("a").Annotations[localpv.AnnCondition]; got != lifecycle.ReasonFailedDelete {
		t.Errorf("got the condition %q, want %q", got, lifecycle.ReasonFailedDelete)
	}
	repair()
	n.awaitWiped("a", pv)
}

func TestPVDeletedUnobserved(t *testing.T) {
	t.Run("last seen available", func(t *testing.T) {
		n := newTestNode(t)
		n.addDevice("a")
		pv := n.awaitOffer("a")
		n.stop()
		writeSecret(t, n.path("a"))
		n.deletePV(n.edit(pv, bind, release))
		n.awaitWiped("a")
	})
	t.Run("last seen bound, so it may have been retained", func(t *testing.T) {
		n := newTestNode(t)
		n.addDevice("a")
		n.deletePV(n.edit(n.use("a"), release))
		for _, policy := range []settings.Policy{settings.Offer, settings.Wipe} {
			n.stop()
			n.class.DirtyVolumePolicy = policy
			n.awaitWithheld("a", lifecycle.StateHeld, "a claim's data")
		}
		n.wipe("a")
	})
}

func TestWipeRequestIsForTheReportedDisk(t *testing.T) {
	n := newTestNode(t)
	n.addDevice("a")
	other := n.addDevice("b")
	for _, entry := range []string{"a", "b"} {
		n.deletePV(n.edit(n.use(entry), retain, release))
		n.awaitWithheld(entry, lifecycle.StateHeld, "retained")
	}

	n.unlink("b")
	n.link(other, "a")
	n.discoverer.Scan(t.Context())
	n.wantWipeRejected("a")
	wantSecret(t, other, true)
}

func TestEntryRemoved(t *testing.T) {
	n := newTestNode(t)
	n.addTmpfs("free")
	device := n.addDevice("used")
	n.awaitOffer("free")
	pv := n.edit(n.use("used"), retain, release)
	disktest.Unmount(t, n.path("free"))
	n.unlink("used")
	n.awaitState("free", lifecycle.StateVanished, "")
	n.awaitState("used", lifecycle.StateVanished, "")
	n.wantNoPV("free")

	n.unlink("free")
	n.deletePV(pv)
	n.settle()
	if entries := n.r.Entries(); len(entries) > 0 {
		t.Errorf("got %+v, want no entries", entries)
	}

	t.Log("the record outlasts the entry and a restart")
	n.stop()
	n.link(device, "back")
	n.awaitWithheld("back", lifecycle.StateHeld, "retained")
}

func cleanupJob(pv *v1.PersistentVolume) *batchv1.Job {
	return &batchv1.Job{ObjectMeta: metav1.ObjectMeta{
		Namespace: metav1.NamespaceDefault,
		Name:      "cleanup-" + pv.Name,
		Labels:    map[string]string{"pvuuid": string(pv.UID)},
	}}
}

func (n *testNode) hasJob(job *batchv1.Job) bool {
	_, err := n.client.BatchV1().Jobs(job.Namespace).Get(n.t.Context(), job.Name, metav1.GetOptions{})
	return err == nil
}

// The Job runs while the provisioner is down, so only the record knows what the device contained before.
func TestJobThatWipesNothingIsDetected(t *testing.T) {
	n := newTestNode(t)
	n.settings.UseJobForCleaning = true
	n.class.BlockCleanerCommand = []string{"/bin/true"}
	device := n.addDevice("a")
	pv := n.use("a")
	disktest.Mkfs(t, "ext4", device)
	n.edit(pv, release)
	n.busyCleaners = true
	n.awaitState("a", lifecycle.StateCleaning, "")
	n.stop()

	job := cleanupJob(pv)
	job.Status.Succeeded = 1
	n.add(job)
	n.fail("create jobs", errInjected)
	n.busyCleaners = false
	n.await("the Job's result is rejected", func() error {
		n.wantExists(pv)
		if n.countEvents(lifecycle.ReasonFailedDelete, "untouched") > 0 {
			return nil
		}
		if !n.hasJob(job) { // The device was busy.
			n.add(job)
		}
		return errors.New("no event reports it")
	})
}

// A Job follows the link, and would wipe whatever disk that leads to.
func TestJobIsRemovedWhenThePathLeadsElsewhere(t *testing.T) {
	n := newTestNode(t)
	n.settings.UseJobForCleaning = true
	n.addDevice("a")
	job := cleanupJob(n.queueWipe("a"))
	n.add(job)
	n.addDevice("a")
	n.awaitState("a", lifecycle.StateFailed, "put the volume back")
	if n.hasJob(job) {
		t.Error("the Job still exists")
	}
}

func TestUpstreamJobPreventsOffer(t *testing.T) {
	n := newTestNode(t)
	n.settings.UseJobForCleaning = true
	n.addDevice("a")
	pv := n.upstreamPV("a")
	n.add(cleanupJob(pv))
	n.deletePV(pv)
	n.awaitState("a", lifecycle.StateFailed, "may be cleaning it")
	n.wantNoPV("a")
}
