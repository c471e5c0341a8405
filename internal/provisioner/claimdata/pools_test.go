package claimdata

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSurvivingPool(t *testing.T) {
	for name, test := range map[string]struct {
		owner     string
		isOnHost  bool
		hasVolume bool
		inherited bool
	}{
		"of the backup's node":        {owner: "former", inherited: true},
		"of an earlier restore of it": {owner: "between", hasVolume: true, inherited: true},
		"of an unrelated node":        {owner: "stranger"},
		"of a node that is here":      {owner: "former", isOnHost: true, hasVolume: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.setClass(dirpool.Class{HostDir: n.path("pool")})
			if test.hasVolume {
				n.directory("db", oldFiles())
				testkit.Must(t, os.RemoveAll(n.cfg.Owner.StateDir))
			}
			testkit.Must(t, dirpool.Node{ID: test.owner}.Register(n.pool()))
			if test.isOnHost {
				n.cfg.OtherNodes = map[string]string{test.owner: n.path("other")}
			}
			testkit.Must(t, New(n.cfg).Succeeding("former", n.objects).Inherit())
			if err := n.cfg.Owner.Check(n.pool()); (err == nil) != test.inherited {
				t.Errorf("got %v, want the pool inherited: %t", err, test.inherited)
			}
		})
	}
}

func TestRestoreUndoesNoProtection(t *testing.T) {
	const retain, erase = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
	for name, test := range map[string]struct {
		record   dirpool.Record
		inStore  corev1.PersistentVolumeReclaimPolicy // "" if the store is damaged
		want     corev1.PersistentVolumeReclaimPolicy
		exported bool
	}{
		"nothing has changed":    {inStore: erase, want: erase},
		"the store says Retain":  {inStore: retain, want: retain},
		"the record says Retain": {record: dirpool.Record{Retain: true}, want: retain},
		"it was exported":        {record: dirpool.Record{Exported: true}, want: retain, exported: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.directory("db", nil)
			n.addVolume(v.dirName(), test.record, oldFiles())
			var present Objects
			if test.inStore != "" {
				newer := v.pv.DeepCopy()
				newer.Spec.PersistentVolumeReclaimPolicy = test.inStore
				present.Volumes = append(present.Volumes, newer)
			}
			changed := New(n.cfg).UpdateRestored(v.pv, "own", present)
			_, exported := v.pv.Annotations[AnnExported]
			switch got := v.pv.Spec.PersistentVolumeReclaimPolicy; {
			case got != test.want:
				t.Errorf("reclaim policy: got %v, want %v", got, test.want)
			case changed != (got == retain):
				t.Errorf("changed is %t with the policy %s", changed, got)
			case exported != test.exported:
				t.Errorf("exported: got %v, want %v", exported, test.exported)
			}
		})
	}
}

func TestRestoredVolumeNamesItsNewNode(t *testing.T) {
	n := newTestNode(t)
	pv := n.hostPath("db", "srv", nil).pv
	pv.Annotations = map[string]string{localpv.AnnNodeID: "former"}
	if !New(n.cfg).UpdateRestored(pv, "former", Objects{}) || pv.Annotations[localpv.AnnNodeID] != "own" {
		t.Errorf("got %v", pv.Annotations)
	}
}

func TestRelease(t *testing.T) {
	n := newTestNode(t)
	v := n.directory("db", oldFiles())
	n.addVolume("pvc-2_shop_tmp", dirpool.Record{Claim: "shop/tmp", Ephemeral: true}, oldFiles())
	if notes := New(n.cfg).Release(t.Context()); len(notes) > 0 {
		t.Fatal(notes)
	}
	contents, err := n.pool().Read()
	testkit.Must(t, err)
	switch {
	case len(contents.Volumes) != 1:
		t.Errorf("got the volumes %+v, want one", contents.Volumes)
	case !contents.Volumes[v.dirName()].Kept:
		t.Error("the volume is not marked as kept")
	case n.pool().Owner() != "":
		t.Errorf("the pool's owner: got %q, want none", n.pool().Owner())
	}
}

func TestPoolIsNotReleasedUnlessItsVolumesAreKept(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	dir := filepath.Dir(n.directory("db", oldFiles()).Path)
	disktest.Bind(t, dir, dir)
	disktest.Run(t, "mount", "-o", "remount,bind,ro", dir)
	if notes := New(n.cfg).Release(t.Context()); len(notes) != 1 || n.pool().Owner() != "own" {
		t.Errorf("got %q, and the pool is of the node %q", notes, n.pool().Owner())
	}
}

func TestTrashReserve(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "100m")
	n.cfg.EvictionThreshold = nil
	n.setClass(dirpool.Class{HostDir: n.path("disk/volumes")})
	name := n.directory("db", oldFiles()).dirName()
	reserves := func() []uint64 {
		return []uint64{New(n.cfg).TrashReserve(n.path("disk")) >> 20, New(n.cfg).TrashReserve(n.host) >> 20}
	}
	if got := reserves(); !slices.Equal(got, []uint64{0, 0}) {
		t.Errorf("with an empty trash: got %v MiB", got)
	}
	testkit.Must(t, n.pool().Delete(name, name, 0))
	if got := reserves(); !slices.Equal(got, []uint64{6, 0}) {
		t.Errorf("got %v MiB, want a reserve on the disk of the trash alone", got)
	}
}

func TestTrashOfAPoolYieldsFirst(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "10m")
	n.cfg.EvictionThreshold = nil
	n.setClass(dirpool.Class{HostDir: n.path("disk/volumes")})
	name := n.directory("db", oldFiles()).dirName()
	testkit.Must(t, n.pool().Delete(name, name, 0))
	testkit.WriteFile(t, n.path("disk/bulk"), string(make([]byte, 9900<<10)))
	if New(n.cfg).isNearlyFull(n.path("disk")) {
		t.Error("replaced data would be erased before the pool's trash")
	}
	testkit.Must(t, n.pool().Expire(name))
	if !New(n.cfg).isNearlyFull(n.path("disk")) {
		t.Error("replaced data would stay on a full disk")
	}
}
