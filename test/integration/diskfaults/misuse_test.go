//go:build full

package diskfaults

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

// The operations of a random history in which containers, operators and other PVs reach a disk
// without the provisioner's claims.

func (h *history) startPod(d *disk, pv *v1.PersistentVolume) (stop func()) {
	if d.home == "" {
		return disktest.PodWithDevice(h.t, h.Dir+"/pods", string(pv.UID), pv.Name, d.Path)
	}
	return disktest.PodWithMount(h.t, h.Dir+"/pods", string(pv.UID), pv.Name, d.share())
}

func (t *tenant) stopContainer() {
	if t.stopPod != nil {
		t.stopPod()
		t.stopPod = nil
	}
}

func (h *history) stopContainers() {
	for _, t := range slices.Concat(h.tenants, h.orphans) {
		t.stopContainer()
	}
	h.orphans = nil
}

// forceDelete deletes a claim whose container keeps running.
func (h *history) forceDelete() {
	t := pick(h, h.tenants)
	if t == nil || t.stopPod == nil {
		return
	}
	h.log.printf("the container of %s outlives its claim", t.pv.Name)
	h.counts["forced deletion"]++
	h.orphans = append(h.orphans, &tenant{pv: t.pv, data: t.data, stopPod: t.stopPod})
	t.stopPod = nil
	h.leave(t)
}

// stopOrphan stops the container of t, which may be nil.
func (h *history) stopOrphan(t *tenant) {
	if t != nil {
		h.log.printf("the container of %s stops", t.pv.Name)
		h.orphans = slices.DeleteFunc(h.orphans, func(other *tenant) bool { return other == t })
		t.stopContainer()
	}
}

// settledOffer returns a PV that the running provisioner offers at a path that leads to its disk,
// or nil.
func (h *history) settledOffer() *v1.PersistentVolume {
	entries, _ := h.query(nil) // none while the provisioner is down
	return pick(h, slices.DeleteFunc(h.pvs(), func(pv *v1.PersistentVolume) bool {
		return !onOffer(pv) || h.slots[localpv.Path(pv)] != h.diskOf(pv) || !slices.ContainsFunc(entries, func(e lifecycle.Status) bool {
			return e.PV == pv.Name && e.State == lifecycle.StateOffered
		})
	}))
}

// borrow writes to a disk that is on offer, either directly or through a hand-written PV that names
// it by another path, and waits until the provisioner has withdrawn it.
func (h *history) borrow(throughPV bool) {
	pv := h.settledOffer()
	if pv == nil {
		return
	}
	d, how := h.diskOf(pv), "direct write"
	if throughPV {
		other := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "by-hand-" + string(pv.UID)}, Spec: *pv.Spec.DeepCopy()}
		other.Spec.ClaimRef = &v1.ObjectReference{Namespace: "default", Name: "deleted", UID: "1"}
		other.Spec.PersistentVolumeReclaimPolicy, other.Spec.Local.Path = v1.PersistentVolumeReclaimRetain, h.Dir+"/by-id-"+d.name
		if d.home != "" {
			other.Spec.Local.Path = d.share() + "/a"
		} else {
			h.must(os.Symlink(d.Path, other.Spec.Local.Path))
		}
		other, err := h.volumes.Create(h.t.Context(), other, metav1.CreateOptions{})
		h.must(err)
		h.byHand[d], how = other, "hand-written PV"
	}
	h.log.printf("borrow %s: %s", d.name, how)
	h.counts[how]++
	h.write(d, pv)
	d.borrowed = string(pv.UID)
	h.await("the borrowed disk is withdrawn", func() bool { return h.current(pv) == nil })
	h.await("the borrowed disk is held", func() bool {
		entries, _ := h.query(nil)
		return slices.ContainsFunc(entries, func(e lifecycle.Status) bool {
			return e.Path == localpv.Path(pv) && e.PV == "" && (e.State == lifecycle.StateHeld || e.State == lifecycle.StateInUse)
		})
	})
}

// reclaim gives up the data that borrow has written to d, if any.
func (h *history) reclaim(d *disk) {
	if pv := h.byHand[d]; pv != nil {
		h.deleteByHand(pv, true)
		if d.home == "" {
			h.must(os.Remove(pv.Spec.Local.Path))
		}
		delete(h.byHand, d)
	}
	d.borrowed = ""
}

// claimRetained creates and deletes a claim while the class has the policy Retain. It does not wait
// for the provisioner to update the PV first.
func (h *history) claimRetained() {
	pv := h.settledOffer()
	if pv == nil {
		return
	}
	h.counts["Retain class"]++
	h.crash()
	h.setPolicy(v1.PersistentVolumeReclaimRetain)
	if h.bind(pv) {
		h.write(h.diskOf(pv), pv)
		h.tenants = append(h.tenants, &tenant{pv: pv, data: string(pv.UID), retained: true})
		h.release(pv)
		h.start()
		h.awaitEntry(localpv.Path(pv), lifecycle.StateReleased, "retained")
	}
	h.setPolicy(v1.PersistentVolumeReclaimDelete)
}

func (h *history) setPolicy(policy v1.PersistentVolumeReclaimPolicy) {
	h.log.printf("the class has the policy %s", policy)
	h.must(h.classes.Delete(h.t.Context(), h.Node, metav1.DeleteOptions{}))
	_, err := h.classes.Create(h.t.Context(), &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: h.Node}, Provisioner: "kubernetes.io/no-provisioner", ReclaimPolicy: &policy,
	}, metav1.CreateOptions{})
	h.must(err)
}

// deleteRetained simulates an operator who gives up the data of all released volumes.
func (h *history) deleteRetained() {
	for _, pv := range h.pvs() {
		if pv.Status.Phase == v1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain {
			h.patch(pv, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
		}
	}
}

// defaceRoot leaves a tenant's traces on the root directory of a mount point.
func (h *history) defaceRoot(d *disk) {
	if d.home != "" {
		h.must(errors.Join(os.Chown(d.share(), 7, 7), unix.Chmod(d.share(), 0o2700), unix.Setxattr(d.share(), "user.note", []byte("x"), 0)))
		h.sync(d)
	}
}

func (h *history) wantPristineRoot(d *disk) {
	if d.home == "" {
		return
	}
	var stat unix.Stat_t
	h.must(unix.Stat(d.share(), &stat))
	if _, err := unix.Getxattr(d.share(), "user.note", nil); stat.Uid != 0 || stat.Mode&0o7777 != 0o755 || err == nil {
		h.t.Fatalf("%s is on offer with owner %d, mode %o and an attribute (%v)", d.name, stat.Uid, stat.Mode, err)
	}
}
