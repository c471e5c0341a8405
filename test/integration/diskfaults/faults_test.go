//go:build full

package diskfaults

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

// testNamesSwapped uses links to kernel names, which are swapped by a reboot. A kubelet follows the
// path, so the pod writes to a disk that has never had a claim.
func testNamesSwapped(t *testing.T, c *controlplane.Test) {
	m := newMachine(t, c, settings.Hold)
	used, spare := m.newDisk(diskprobe.Block), m.newDisk(diskprobe.Block)
	a, b := m.plug(used, m.slot("a")), m.plug(spare, m.slot("b"))
	m.start()
	pv, sparePV := m.use(a), m.awaitOffer(b)

	m.reboot()
	m.plug(spare, a)
	m.plug(used, b)
	m.write(spare, pv)
	m.start()
	m.awaitEntry(a, lifecycle.StateFailed, "")
	m.await("the spare's PV is withdrawn", func() bool { return m.current(sparePV) == nil })

	m.plug(used, a)
	m.plug(spare, b)
	m.await("the spare is offered", func() bool {
		m.wipeHeld()
		return m.offerAt(b) != nil
	})
	m.wantData(spare, "")
	m.wantData(used, string(pv.UID))
}

// testFullDisks fills a volume, and the disk that has the provisioner's records.
func testFullDisks(t *testing.T, c *controlplane.Test) {
	m := newMachine(t, c, settings.Hold)
	full, late := m.newDisk(diskprobe.Filesystem), m.newDisk(diskprobe.Block)
	a := m.plug(full, m.slot("a"))
	disktest.Tmpfs(t, m.Dir+"/state") // unlike ext4 it frees no blocks in the background
	m.start()
	pv := m.use(a)
	m.awaitEntry(a, lifecycle.StateBound, "")
	disktest.Fill(t, full.share()+"/filler")
	disktest.Fill(t, m.Dir+"/state/filler")

	m.release(pv)
	b := m.plug(late, m.slot("b"))
	for range 2 {
		m.awaitEntry(a, lifecycle.StateFailed, "no space left")
		m.awaitEntry(b, lifecycle.StateFailed, "no space left")
		m.crash()
		m.start()
	}
	m.wantData(full, string(pv.UID))
	if slices.ContainsFunc(m.pvs(), onOffer) {
		t.Error("a volume was offered without a record")
	}

	m.must(os.Remove(m.Dir + "/state/filler"))
	m.awaitOffer(a)
	m.awaitOffer(b)
	m.wantData(full, "")
}

// testDeadDisk lets disks return I/O errors, and then come back with their data.
func testDeadDisk(t *testing.T, c *controlplane.Test) {
	m := newMachine(t, c, settings.Hold)
	used, free := m.newDisk(diskprobe.Block), m.newDisk(diskprobe.Block)
	a, b, healthy := m.plug(used, m.slot("a")), m.plug(free, m.slot("b")), m.plug(m.newDisk(diskprobe.Block), m.slot("c"))
	m.start()
	pv, freePV := m.use(a), m.awaitOffer(b)
	image := m.image(used.Device)

	used.Break()
	free.Break()
	m.release(pv)
	m.awaitEntry(a, lifecycle.StateVanished, "input/output error")
	m.await("the unbound PV is withdrawn", func() bool { return m.current(freePV) == nil })
	m.release(m.use(healthy))
	m.awaitOffer(healthy)
	if now := m.current(pv); now == nil || now.DeletionTimestamp != nil {
		t.Fatal("the PV of a disk that could not be wiped was deleted")
	}

	m.must(os.WriteFile(used.Backing, image, 0o600))
	free.Grow(diskSize)
	m.awaitOffer(a)
	m.awaitOffer(b)
	m.wantData(used, "")
}

func testHangingMount(t *testing.T, c *controlplane.Test) {
	m := newMachine(t, c, settings.Hold)
	healthy := m.plug(m.newDisk(diskprobe.Block), m.slot("healthy"))
	m.must(os.Mkdir(m.slot("dead"), 0o755))
	dead := hangingfs.Mount(t, m.slot("dead"))
	dead.Hang()
	defer dead.Answer()
	m.start()
	m.awaitEntry(m.slot("dead"), lifecycle.StateFailed, "does not answer")
	m.release(m.use(healthy))
	m.awaitOffer(healthy)
}

// testThousandVolumes kills the provisioner while it is offering them.
func testThousandVolumes(t *testing.T, c *controlplane.Test) {
	const volumes = 1000
	m := newMachine(t, c, settings.Hold)
	m.Period = 10 * time.Second
	disktest.Tmpfs(t, m.Dir+"/state")
	m.start()
	// They are unmounted with their parent tmpfs. One by one it would take seconds.
	for i := range volumes {
		m.must(disktest.MountTmpfs(m.slot(fmt.Sprint(i))))
	}
	m.await("some are offered", func() bool { return len(m.pvs()) >= volumes/10 })
	m.crash()
	early := map[types.UID]bool{}
	for _, pv := range m.pvs() {
		early[pv.UID] = true
	}
	m.start()
	var pvs []*v1.PersistentVolume
	m.await("all are offered", func() bool {
		pvs = m.pvs()
		return len(pvs) >= volumes
	})
	paths := map[string]bool{}
	for _, pv := range pvs {
		paths[pv.Spec.Local.Path] = true
		delete(early, pv.UID)
	}
	if len(pvs) != volumes || len(paths) != volumes || len(early) > 0 {
		t.Errorf("got %d PVs for %d paths, and %d from before the crash are gone", len(pvs), len(paths), len(early))
	}
}
