package reconciler

import (
	"crypto/rand"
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
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// addVirtualDisk points an entry at a new, blank device that has no serial number.
func (n *testNode) addVirtualDisk(entry string) *disktest.Device {
	d := disktest.Loop(n.t, deviceSize)
	n.attach(d, entry)
	return d
}

// attach attaches a disk again, which leaves no more proof of its identity than a reboot does.
func (n *testNode) attach(d *disktest.Device, entry string) {
	d.ReattachWithoutSerial()
	n.link(d.Path, entry)
}

// writeHeader writes to the start of a device, as a database does.
func writeHeader(t *testing.T, device, header string) {
	t.Helper()
	f, err := os.OpenFile(device, os.O_WRONLY|os.O_SYNC, 0)
	testkit.Must(t, err)
	_, err = f.WriteString(header)
	testkit.Must(t, errors.Join(err, f.Close()))
}

// A rawNode has a Block class with two disks without serial numbers. A claim has written to "used", and "free" is offered.
type rawNode struct {
	*testNode
	used, free     *disktest.Device
	bound, offered *v1.PersistentVolume
}

func newRawNode(t *testing.T) rawNode {
	t.Helper()
	n := rawNode{testNode: newTestNode(t)}
	n.class.VolumeMode = v1.PersistentVolumeBlock
	n.used, n.free = n.addVirtualDisk("used"), n.addVirtualDisk("free")
	n.offered = n.awaitOffer("free")
	n.bound = n.use("used")
	writeHeader(t, n.used.Path, "header")
	n.settle()
	return n
}

func (n rawNode) reboot(atUsed, atFree *disktest.Device) {
	n.stop()
	n.attach(atUsed, "used")
	n.attach(atFree, "free")
}

// checkDisk is the kubelet's check of the PV of an entry.
func (n *testNode) checkDisk(entry string) error {
	pv := n.pv(entry)
	recorded, ok := localvolume.RecordedIdentity(pv)
	if !ok {
		return nil
	}
	found := diskprobe.New().Inspect(n.t.Context(), n.path(entry)).Identity
	return localvolume.CheckDisk(pv, recorded, found, func(pv *v1.PersistentVolume) []localvolume.DiskRecord {
		pv = pv.DeepCopy()
		pv.Annotations[localvolume.AnnRecords] = n.dir
		return localvolume.ReadDiskRecords(pv)
	})
}

// wantQuiet checks that both disks keep their PVs, and that nothing has been reported.
func (n rawNode) wantQuiet() {
	n.t.Helper()
	testkit.Must(n.t, n.checkDisk("used")) // The kubelet may start first.
	n.awaitIntact("used", lifecycle.StateBound, "")
	n.awaitState("free", lifecycle.StateOffered, "")
	n.wantExists(n.offered)
	testkit.Must(n.t, n.checkDisk("used"))
	n.countEvents("", "")
	for _, event := range n.events {
		if strings.HasPrefix(event, v1.EventTypeWarning) {
			n.t.Errorf("got the event %q", event)
		}
	}
}

// wantNoWipe checks that no status advises a wipe, and that none is accepted.
func (n rawNode) wantNoWipe() {
	n.t.Helper()
	n.settle()
	for _, s := range n.r.Entries() {
		if s.State == lifecycle.StateHeld || s.Cause() != s.Reason || strings.Contains(string(s.Hint), "wipe") {
			n.t.Errorf("%s advises a wipe: %s", s.Path, s.Explain())
		}
	}
	n.wantWipeRejected("used")
	n.wantWipeRejected("free")
}

func (n rawNode) wantPodWaits(entry string) {
	n.t.Helper()
	if n.checkDisk(entry) == nil {
		n.t.Fatalf("a pod gets the disk at %s", entry)
	}
}

// forgetAddresses leaves the records and PVs as Holdfast 0.11.0 wrote them, and stops the provisioner.
func (n rawNode) forgetAddresses() {
	for _, rec := range n.allRecords() {
		rec.Identity.Address, rec.Identity.HasData = "", false
		_, err := n.records.Save(rec)
		testkit.Must(n.t, err)
		n.edit(n.pv(strings.TrimPrefix(rec.Path, n.hostDir+"/")), func(pv *v1.PersistentVolume) {
			pv.Annotations[localpv.AnnIdentity] = rec.Identity.String()
		})
	}
	n.stop()
}

func TestRebootWithDisksInPlace(t *testing.T) {
	n := newRawNode(t)
	for range 2 {
		n.reboot(n.used, n.free)
		n.wantQuiet()
	}

	t.Log("an address is no proof for a wipe")
	released := n.edit(n.bound, release)
	n.awaitIntact("used", lifecycle.StateFailed, "nothing proves")
	n.wipe("used", released)

	t.Log("a disk that has stayed attached since its offer needs no request")
	for _, entry := range []string{"used", "free"} {
		n.awaitWiped(entry, n.edit(n.use(entry), release))
	}
}

func TestRawDiskGrowsDuringReboot(t *testing.T) {
	n := newRawNode(t)
	n.used.Grow(2 * deviceSize)
	n.reboot(n.used, n.free)
	testkit.Must(t, n.checkDisk("used"))
	n.awaitIntact("used", lifecycle.StateBound, "has grown")
}

func TestRawDisksChangePlaces(t *testing.T) {
	t.Run("one is free", func(t *testing.T) {
		n := newRawNode(t)
		n.reboot(n.free, n.used)
		n.wantPodWaits("used")
		n.awaitState("used", lifecycle.StateFailed, "put the volume back")
		n.awaitWithheld("free", lifecycle.StateInUse, n.bound.Name)
		n.wantNoWipe()
		n.wantPodWaits("used")

		n.reboot(n.used, n.free)
		testkit.Must(t, n.checkDisk("used"))
		n.awaitIntact("used", lifecycle.StateBound, "")
		n.awaitState("free", lifecycle.StateHeld, "wipe it") // The upstream kubelet would have given it to the claim.
		n.wipe("free")
		wantSecret(t, n.used.Path, true)
	})
	t.Run("both are bound", func(t *testing.T) {
		n := newRawNode(t)
		second := n.use("free")
		writeHeader(t, n.free.Path, "header")
		n.settle()
		n.reboot(n.free, n.used)
		for range 2 { // before and after the provisioner has started
			n.wantPodWaits("used")
			n.wantPodWaits("free")
			n.settle()
		}
		n.awaitState("used", lifecycle.StateFailed, fmt.Sprintf("which is now at %q", n.hostDir+"/free"))
		for _, s := range n.r.Entries() {
			if strings.Contains(s.Explain(), localpv.AnnSkipIdentityCheck) {
				t.Errorf("%s offers the other claim's disk: %s", s.Path, s.Explain())
			}
		}
		n.edit(second, release)
		n.wantNoWipe()
		wantSecret(t, n.used.Path, true)
	})
	t.Run("each takes the other's address", func(t *testing.T) {
		n := newRawNode(t)
		n.stop()
		data, err := os.ReadFile(n.used.Backing)
		testkit.Must(t, err)
		testkit.Must(t, os.WriteFile(n.free.Backing, data, 0o600))
		testkit.Must(t, os.WriteFile(n.used.Backing, make([]byte, deviceSize), 0o600))
		n.reboot(n.used, n.free)
		n.wantPodWaits("used")
		n.awaitWithheld("free", lifecycle.StateInUse, "may be the missing disk of PersistentVolume "+n.bound.Name)
		n.wantNoWipe()

		t.Log("the operator corrects the links, and confirms the new address")
		n.link(n.free.Path, "used")
		n.link(n.used.Path, "free")
		n.awaitState("used", lifecycle.StateFailed, localpv.AnnSkipIdentityCheck)
		n.edit(n.bound, func(pv *v1.PersistentVolume) { pv.Annotations[localpv.AnnSkipIdentityCheck] = "true" })
		n.awaitIntact("used", lifecycle.StateBound, "")
		n.edit(n.bound, func(pv *v1.PersistentVolume) { delete(pv.Annotations, localpv.AnnSkipIdentityCheck) })
		testkit.Must(t, n.checkDisk("used"))
	})
}

func TestNoWipeWhileABoundDiskIsMissing(t *testing.T) {
	n := newRawNode(t)
	n.unlink("used")
	writeHeader(t, n.addVirtualDisk("other").Path, "header")
	n.awaitState("other", lifecycle.StateInUse, n.bound.Name)
	n.wantWipeRejected("other")

	n.attach(n.used, "used")
	n.awaitIntact("used", lifecycle.StateBound, "")
	n.wipe("other")
}

func TestVolumesGetTheirAddresses(t *testing.T) {
	for name, reboots := range map[string]bool{"at an upgrade": false, "at an upgrade after a reboot": true} {
		t.Run(name, func(t *testing.T) {
			n := newRawNode(t)
			n.forgetAddresses()
			if reboots {
				n.reboot(n.used, n.free)
			}
			n.wantQuiet()
			n.reboot(n.free, n.used)
			n.wantPodWaits("used")
		})
	}
	t.Run("not if the data seems to have moved", func(t *testing.T) {
		n := newRawNode(t)
		n.forgetAddresses()
		n.reboot(n.free, n.used)
		n.awaitWithheld("free", lifecycle.StateInUse, n.bound.Name)
		writeHeader(t, n.path("used"), "a pod has started empty")
		n.wantNoWipe()
	})
}

// Each kind of copy gives two disks without serial numbers the same UUID. Entry "a" is bound first.
func TestCopiedUUIDs(t *testing.T) {
	const mebibyte = 1 << 20
	copyFilesystem := func(t *testing.T, a, b *disktest.Device) {
		disktest.Mkfs(t, "ext4", a.Path)
		disktest.Run(t, "dd", "if="+a.Path, "of="+b.Path, "bs=1M", "conv=fsync", "status=none")
	}
	for name, kind := range map[string]struct {
		mode     v1.PersistentVolumeMode
		makeCopy func(t *testing.T, a, b *disktest.Device)
		expose   func(n *testNode, d *disktest.Device, entry string)
	}{
		"partition table": {
			mode: v1.PersistentVolumeBlock,
			makeCopy: func(t *testing.T, a, b *disktest.Device) {
				mbr := strings.Repeat("\x00", 440) + rand.Text()[:4] + strings.Repeat("\x00", 66) + "\x55\xaa"
				writeHeader(t, a.Path, mbr)
				writeHeader(t, b.Path, mbr)
			},
			expose: func(n *testNode, d *disktest.Device, entry string) {
				n.link(d.Partition(1, mebibyte, deviceSize), entry)
			},
		},
		"filesystem": {
			makeCopy: copyFilesystem,
			expose:   func(n *testNode, d *disktest.Device, entry string) { n.link(d.Path, entry) },
		},
		"mounted filesystem": {
			makeCopy: copyFilesystem,
			expose: func(n *testNode, d *disktest.Device, entry string) {
				disktest.Mount(n.t, d.Path, n.path(entry), "ext4")
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.class = settings.Class{VolumeMode: kind.mode, DirtyVolumePolicy: settings.Offer, AllowedSignatures: []string{"*"}}
			a, b := disktest.Loop(t, 2*deviceSize), disktest.Loop(t, 2*deviceSize)
			kind.makeCopy(t, a, b)
			boot := func(atA, atB *disktest.Device) {
				n.stop()
				for entry, d := range map[string]*disktest.Device{"a": atA, "b": atB} {
					if info, err := os.Lstat(n.path(entry)); err == nil && info.IsDir() {
						disktest.Unmount(t, n.path(entry))
					}
					d.ReattachWithoutSerial()
				}
				kind.expose(n, atA, "a")
				kind.expose(n, atB, "b")
			}
			boot(a, b)
			first := n.use("a")
			n.use("b")

			t.Log("each disk is at its address")
			boot(a, b)
			for _, entry := range []string{"a", "b"} {
				testkit.Must(t, n.checkDisk(entry))
				n.awaitIntact(entry, lifecycle.StateBound, "")
			}

			t.Log("the disks change places")
			boot(b, a)
			for range 2 { // before and after the provisioner has started
				if n.checkDisk("a") == nil || n.checkDisk("b") == nil {
					t.Fatal("a pod gets the other claim's disk")
				}
				n.settle()
			}
			released := n.edit(first, release)
			n.awaitIntact("a", lifecycle.StateFailed, "may be the missing disk")
			n.wantWipeRejected("a")

			t.Log("they change back")
			boot(a, b)
			n.awaitIntact("a", lifecycle.StateHeld, "wipe it") // The upstream kubelet would have given it to the other claim.
			n.wipe("a", released)
			n.awaitIntact("b", lifecycle.StateBound, "")
		})
	}
}
