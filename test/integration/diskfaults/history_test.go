//go:build full

package diskfaults

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

// testRandomHistories does random things to a machine without waiting for the
// provisioner, and checks after each that
//
//   - a disk that is on offer holds not a byte, and no disk has two PVs;
//   - a bound or retained PV is still there, and so is its data;
//   - a foreign disk has no PV;
//   - a disk is neither wiped nor offered while a container has it, even after its claim is gone;
//   - a disk that an operator or a hand-written PV has taken from the offer is withdrawn, and keeps
//     its data;
//   - the root directory of a mount point that is on offer is as it was in the beginning;
//   - a claim that is made while the class has the policy Retain keeps its data.
//
// In the end the foreign disk must be unchanged and every other disk on offer again.
// The seed fixes the choices, but not how they fall between the provisioner's steps.
func testRandomHistories(t *testing.T, c *controlplane.Test) {
	seeds := uint64(2)
	if exhaustive() {
		seeds = 40
	}
	for seed := range seeds {
		policy := []settings.Policy{settings.Hold, settings.Wipe}[seed%2]
		t.Run(fmt.Sprint("seed ", seed, " ", policy), func(t *testing.T) {
			h := &history{machine: newMachine(t, c, policy), rand: rand.New(rand.NewPCG(seed, 0)), byHand: map[*disk]*v1.PersistentVolume{}, counts: map[string]int{}}
			h.run(150)
		})
	}
}

type history struct {
	*machine
	rand    *rand.Rand
	paths   []string
	tenants []*tenant
	written int // by how many claims

	orphans []*tenant // their containers outlive their claims
	byHand  map[*disk]*v1.PersistentVolume

	counts map[string]int
}

// A tenant is a claim whose data must be kept.
type tenant struct {
	pv       *v1.PersistentVolume
	data     string
	retained bool   // the claim is gone
	doomed   bool   // its PV was deleted by hand, and goes with the claim
	stopPod  func() // nil if it has no container
}

func pick[T any](h *history, from []T) (one T) {
	if len(from) == 0 {
		return one
	}
	return from[h.rand.IntN(len(from))]
}

func (h *history) run(steps int) {
	h.must(os.Mkdir(h.Dir+"/pods", 0o750))
	h.Settings.CleanBytesPerSecond = resource.MustParse("96Mi") // a wipe lasts for a few steps
	for _, kind := range []diskprobe.Kind{diskprobe.Block, diskprobe.Block, diskprobe.Block, diskprobe.Filesystem, diskprobe.Filesystem} {
		h.newDisk(kind)
	}
	foreign := h.newDisk(diskprobe.Block)
	foreign.foreign = true
	disktest.Mkfs(h.t, "ext4", foreign.Path)
	precious := h.read(foreign)
	for i := range len(h.disks) + 1 {
		h.paths = append(h.paths, h.slot(fmt.Sprint(i)))
	}

	var actions []func()
	add := func(weight int, action func()) { actions = append(actions, slices.Repeat([]func(){action}, weight)...) }
	add(9, h.claim)
	add(7, func() { h.leave(pick(h, h.tenants)) })
	add(1, h.retain)
	add(3, h.deleteAny)
	add(2, func() { h.unplug(pick(h, h.paths)) })
	add(4, func() { h.plug(pick(h, h.disks), pick(h, h.paths)) })
	add(2, h.tidy)
	add(2, h.wipeHeld)
	add(2, h.crash)
	add(1, func() {
		h.stopContainers()
		h.reboot()
	})
	add(3, h.forceDelete)
	add(3, func() { h.stopOrphan(pick(h, h.orphans)) })
	add(2, func() { h.borrow(false) })
	add(2, func() { h.borrow(true) })
	add(1, h.settle) // or there is rarely a disk on offer
	add(4, func() { h.reclaim(pick(h, h.disks)) })
	add(1, h.claimRetained)
	add(8, h.start)

	h.settle()
	h.claim()
	h.borrow(false)
	h.borrow(true)
	for range steps {
		pick(h, actions)()
		time.Sleep(time.Duration(h.rand.ExpFloat64() * float64(10*time.Millisecond))) // varies the interleaving
		h.check()
	}
	h.settle()
	h.wantData(foreign, precious)
	h.t.Logf("%d claims wrote data; other operations: %v", h.written, h.counts)
}

// check returns how many disks are on offer at a path that leads to them.
func (h *history) check() (offered int) {
	byDisk := map[*disk]*v1.PersistentVolume{}
	for _, pv := range h.pvs() {
		d := h.diskOf(pv)
		if d.foreign || byDisk[d] != nil {
			h.t.Fatalf("%s is a PV too many for %s", pv.Name, d.name)
		}
		if byDisk[d] = pv; onOffer(pv) {
			h.wantData(d, "")
			h.wantPristineRoot(d)
			if h.slots[localpv.Path(pv)] == d {
				offered++
			}
		}
	}
	for _, t := range h.tenants {
		d := h.diskOf(t.pv)
		if pv := byDisk[d]; pv == nil || pv.UID != t.pv.UID || pv.DeletionTimestamp != nil && !t.doomed {
			h.t.Fatalf("%s was deleted while its data was to be kept", t.pv.Name)
		}
		h.wantData(d, t.data)
	}
	for _, t := range h.orphans {
		h.wantData(h.diskOf(t.pv), t.data)
	}
	for _, d := range h.disks {
		if d.borrowed != "" {
			h.wantData(d, d.borrowed)
		}
	}
	return offered
}

func (h *history) claim() {
	pv := pick(h, slices.DeleteFunc(h.pvs(), func(pv *v1.PersistentVolume) bool { return !onOffer(pv) }))
	if pv == nil || !h.bind(pv) {
		return
	}
	t, d := &tenant{pv: pv}, h.diskOf(pv)
	h.wantData(d, "")
	if h.slots[localpv.Path(pv)] == d { // for a pod that reaches another disk, see testNamesSwapped
		t.stopPod = h.startPod(d, pv)
		h.write(d, pv)
		h.defaceRoot(d)
		t.data = string(pv.UID)
		h.written++
	}
	h.tenants = append(h.tenants, t)
}

// leave gives up the data of t, which may be nil.
func (h *history) leave(t *tenant) {
	if t == nil {
		return
	}
	h.tenants = slices.DeleteFunc(h.tenants, func(other *tenant) bool { return other == t })
	t.stopContainer()
	if t.retained {
		h.patch(t.pv, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	}
	h.release(t.pv)
}

func (h *history) retain() {
	if t := pick(h, h.tenants); t != nil && !t.doomed {
		t.retained = true
		t.stopContainer()
		h.patch(t.pv, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
		h.release(t.pv)
	}
}

func (h *history) deleteAny() {
	pv, force := pick(h, h.pvs()), h.rand.IntN(2) == 0
	if pv == nil {
		return
	}
	h.deleteByHand(pv, force)
	if i := slices.IndexFunc(h.tenants, func(t *tenant) bool { return t.pv.UID == pv.UID }); i >= 0 {
		t := h.tenants[i]
		if t.doomed = true; force || t.retained {
			h.leave(t)
		}
	}
}

// tidy gives every disk exactly one path: that of its PV, if it has one.
func (h *history) tidy() {
	layout, homeless := map[string]*disk{}, slices.Clone(h.disks)
	for _, pv := range h.pvs() {
		d := h.diskOf(pv)
		layout[localpv.Path(pv)] = d
		homeless = slices.DeleteFunc(homeless, func(other *disk) bool { return other == d })
	}
	for _, path := range h.paths {
		d := layout[path]
		if d == nil && len(homeless) > 0 {
			d, homeless = homeless[0], homeless[1:]
		}
		if d == nil {
			h.unplug(path)
		} else if h.slots[path] != d {
			h.plug(d, path)
		}
	}
}

func (h *history) settle() {
	h.log.printf("settle")
	h.stopContainers()
	for _, d := range h.disks {
		h.reclaim(d)
	}
	for len(h.tenants) > 0 {
		h.leave(h.tenants[0])
	}
	h.start()
	h.await("every disk is on offer", func() bool {
		h.tidy()
		h.wipeHeld()
		h.deleteRetained()
		return h.check() == len(h.disks)-1
	})
}
