package ondemand

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCheckPV(t *testing.T) {
	current := dirpool.Record{Claim: "default/data", ClaimUID: "1", PVUID: "pv"}
	passedOn := withClaim(current, "default/next", "2")
	released := current
	released.Released = true
	for name, tc := range map[string]struct {
		record          dirpool.Record
		pvUID, claimUID types.UID
		phase           corev1.PersistentVolumePhase
		// stale on a standalone node, and in a cluster
		standalone, cluster bool
	}{
		"its own":                          {current, "pv", "1", corev1.VolumeReleased, false, false},
		"an export":                        {current, "copy", "1", corev1.VolumeReleased, true, true},
		"an export, not yet released":      {current, "copy", "1", corev1.VolumePending, true, true},
		"an export with a namesake claim":  {current, "copy", "2", corev1.VolumeBound, false, true},
		"the same, after a deletion":       {released, "copy", "2", corev1.VolumeBound, true, true},
		"recreated for its claim":          {current, "copy", "1", corev1.VolumeBound, false, false},
		"from before it was passed on":     {passedOn, "pv", "1", corev1.VolumeBound, true, true},
		"of 0.2.0":                         {dirpool.Record{}, "pv", "1", corev1.VolumeReleased, false, false},
		"uninstalled by 0.2.0, an export":  {dirpool.Record{Kept: true}, "pv", "1", corev1.VolumeReleased, true, true},
		"uninstalled by 0.2.0, a restored": {dirpool.Record{Kept: true}, "pv", "1", corev1.VolumeBound, false, false},
	} {
		pv := inUse().pv
		pv.UID, pv.Spec.ClaimRef.UID, pv.Status.Phase = tc.pvUID, tc.claimUID, tc.phase
		for standalone, want := range map[bool]bool{true: tc.standalone, false: tc.cluster} {
			if got := CheckPV(lifecycle.Node{Standalone: standalone}, pv, nil, pv.Name, tc.record); (got != nil) != want {
				t.Errorf("%s, standalone: %v: got %v, want stale: %v", name, standalone, got, want)
			}
		}
	}
}

// A recreated PersistentVolume is pending before it is bound to its claim again.
func TestPendingPVNeedsNoDeletion(t *testing.T) {
	pv := inUse().pv
	pv.UID, pv.Spec.ClaimRef.UID, pv.Status.Phase = "copy", "1", corev1.VolumePending
	got := CheckPV(lifecycle.Node{}, pv, nil, pv.Name, dirpool.Record{Claim: "default/data", ClaimUID: "1", PVUID: "pv"})
	if got == nil || strings.Contains(string(got.Hint), "delete") {
		t.Errorf("got %v, want advice to wait", got)
	}
}

// A new store knows nothing of what the pool holds.
func TestDataFollowsTheName(t *testing.T) {
	for name, tc := range map[string]struct {
		record dirpool.Record
		marker string
		left   int // volumes in the pool at the end
	}{
		"never deleted": {dirpool.Record{}, "old", 1},
		"retained":      {dirpool.Record{Released: true}, "", 2},
		"ephemeral":     {dirpool.Record{Ephemeral: true}, "", 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				class, r := dirpool.Class{HostDir: t.TempDir()}, tc.record
				r.Claim, r.ClaimUID, r.Bytes = "default/data", "old", mebibyte
				testkit.Must(t, class.Pool().Import(t.Context(), "pvc-old", r, dirpool.QuotaNever, func(dir string) error {
					writeMarker(t, dir, "old")
					return nil
				}))
				startSingleNode(t, class, assignedClaim("data", "2Mi")).check(t, tc.marker, "")
				switch contents, err := class.Pool().Read(); {
				case err != nil:
					t.Error(err)
				case len(contents.Volumes) != tc.left:
					t.Errorf("got the volumes %v, want %d", contents.Volumes, tc.left)
				case len(contents.Deleted) > 0:
					t.Errorf("the trash has %v, want nothing", contents.Deleted)
				}
			})
		})
	}
}

func wantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("got %q, want %q in it", got, text)
		}
	}
}

func TestRetainedDataReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startSingleNode(t, dirpool.Class{HostDir: t.TempDir()}, assignedClaim("data", "1Mi"))
		pvs, pv := n.client.CoreV1().PersistentVolumes(), n.pv(t, "data")
		writeMarker(t, pv.Spec.Local.Path, "old")
		pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeReleased, corev1.PersistentVolumeReclaimRetain
		testkit.Must(t, n.client.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), "data", metav1.DeleteOptions{}))
		_, err := pvs.Update(t.Context(), pv, metav1.UpdateOptions{})
		testkit.Must(t, err)
		settle()
		const holder, remedy = "Released PersistentVolume pvc-data", `"holdfast kubectl delete pv pvc-data"`
		wantText(t, n.entry("data").Explain(), holder, remedy, lifecycle.AnnRecover+"=pvc-data")

		claim := assignedClaim("next", "1Mi")
		claim.Annotations[lifecycle.AnnRecover] = pv.Name
		testkit.Must(t, n.client.Tracker().Add(claim))
		settle()
		wantText(t, n.entry("next").Explain(), holder, remedy)

		testkit.Must(t, pvs.Delete(t.Context(), pv.Name, metav1.DeleteOptions{}))
		settle()
		if next := n.pv(t, "next"); next == nil || readMarker(next.Spec.Local.Path) != "old" {
			t.Errorf("got %+v, want the new claim to have the data", n.Entries())
		}
	})
}

func TestHeldDataWhoseNameIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		class := dirpool.Class{HostDir: t.TempDir()}
		r := dirpool.Record{Claim: "default/data", ClaimUID: "old", Bytes: mebibyte}
		testkit.Must(t, class.Pool().Import(t.Context(), "pvc-old", r, dirpool.QuotaNever, func(dir string) error {
			writeMarker(t, dir, "old")
			return nil
		}))
		namesake := assignedClaim("data", "1Mi")
		namesake.Annotations[lifecycle.AnnRecover] = lifecycle.RecoverNone
		n := startSingleNode(t, class, namesake)
		entries := n.Entries()
		i := slices.IndexFunc(entries, func(s lifecycle.Status) bool { return s.Code == health.VolumeHeld })
		if i < 0 {
			t.Fatalf("got %+v, want a held volume", entries)
		}
		wantText(t, string(entries[i].Hint), "default/data again", "first delete it", "erases that volume", lifecycle.AnnRecover+"=pvc-old")

		n.release(t, "data")
		claim := assignedClaim("data", "1Mi")
		claim.UID = "next"
		testkit.Must(t, n.client.Tracker().Add(claim))
		settle()
		if next := n.pv(t, "next"); next == nil || readMarker(next.Spec.Local.Path) != "old" {
			t.Errorf("got %+v, want the new claim to have the data", n.Entries())
		}
	})
}

func TestAnotherNodesPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		class := dirpool.Class{HostDir: t.TempDir()}
		n := startSingleNode(t, class, assignedClaim("data", "1Mi"))
		pv := n.pv(t, "data")
		writeMarker(t, pv.Spec.Local.Path, "data")
		testkit.Must(t, n.CheckMount(pv, nil))

		testkit.Must(t, dirpool.Node{ID: "other"}.Register(class.Pool()))
		n.release(t, "data")
		if err := n.CheckMount(pv, nil); !isHeld(err) || readMarker(pv.Spec.Local.Path) != "data" {
			t.Errorf("got %v, want the volume neither mounted nor deleted", err)
		}
		if !slices.ContainsFunc(n.Entries(), func(s lifecycle.Status) bool { return s.Code == health.PoolHeld }) {
			t.Errorf("no problem is reported: %+v", n.Entries())
		}
		testkit.Must(t, n.Takeover(t.Context(), class.HostDir))
		testkit.Must(t, n.CheckMount(pv, nil))
		settle() // a read of the pool may outlive Run, and write during the cleanup
	})
}

// purging returns the deleted volumes.
func (n singleNode) purging() []lifecycle.Status {
	return slices.DeleteFunc(n.Entries(), func(s lifecycle.Status) bool { return s.State != lifecycle.StateTrash })
}

// deleteWithData writes text into the volume of a claim, and deletes the claim.
func (n singleNode) deleteWithData(t *testing.T, claim, text string) {
	t.Helper()
	writeMarker(t, n.pv(t, claim).Spec.Local.Path, text)
	n.release(t, claim)
}

// smallPool returns a class on a filesystem of 10 MiB of its own: the trash depends on free space.
func smallPool(t *testing.T) dirpool.Class {
	t.Helper()
	testenv.Need(t, "root")
	dir := t.TempDir()
	testkit.Must(t, unix.Mount("pool", dir, "tmpfs", 0, "size=10m"))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dirpool.Class{HostDir: dir}
}

func TestTrashExpires(t *testing.T) {
	class := smallPool(t)
	synctest.Test(t, func(t *testing.T) {
		class.TrashPeriod = &metav1.Duration{Duration: time.Minute}
		n := startSingleNode(t, class, assignedClaim("data", "1Mi"), assignedClaim("wiped", "1Mi"))
		n.deleteWithData(t, "data", "data")
		n.deleteWithData(t, "wiped", "wiped")
		got := n.purging()
		switch {
		case len(got) != 2:
			t.Fatalf("got %+v, want both volumes in the trash", n.Entries())
		case got[0].Owner != "default/data":
			t.Fatalf("the first owner: got %q, want default/data", got[0].Owner)
		case readMarker(got[0].Path) != "data":
			t.Fatalf("its data: got %q, want data", readMarker(got[0].Path))
		}
		testkit.Must(t, n.Wipe(t.Context(), got[1].Path))
		if settle(); len(n.purging()) != 1 {
			t.Errorf("after a wipe: %+v", n.Entries())
		}
		time.Sleep(time.Minute + trashCheckPeriod)
		if settle(); len(n.Entries()) != 1 || readMarker(got[0].Path) != "" {
			t.Errorf("after the period: %+v", n.Entries())
		}
	})
}

func TestNoEraseRetainsTheTrash(t *testing.T) {
	class := smallPool(t)
	synctest.Test(t, func(t *testing.T) {
		deleteAt(t, class.Pool(), "pvc-purging", time.Now(), time.Minute)
		n := startSingleNodeWith(t, Config{NoErase: true}, class, assignedClaim("released", "1Mi"))
		released := n.pv(t, "released").Spec.Local.Path
		n.deleteWithData(t, "released", "released")

		testkit.Must(t, os.WriteFile(filepath.Join(class.HostDir, "other"), make([]byte, 9*mebibyte), 0o600))
		time.Sleep(time.Minute + trashCheckPeriod)
		settle()
		if len(n.purging()) != 1 || readMarker(released) != "released" {
			t.Errorf("got %+v, want both volumes where they were", n.Entries())
		}
	})
}

func TestTrashYieldsOldestFirst(t *testing.T) {
	class := smallPool(t)
	synctest.Test(t, func(t *testing.T) {
		n := startSingleNode(t, class, assignedClaim("older", "1Mi"), assignedClaim("newer", "1Mi"))
		n.deleteWithData(t, "older", strings.Repeat("x", 2*mebibyte))
		n.deleteWithData(t, "newer", strings.Repeat("x", 2*mebibyte))
		testkit.Must(t, os.WriteFile(filepath.Join(class.HostDir, "other"), make([]byte, 5*mebibyte), 0o600))
		time.Sleep(trashCheckPeriod)
		if settle(); len(n.purging()) != 1 || n.purging()[0].Owner != "default/newer" {
			t.Errorf("got %+v, want only the newer volume in the trash", n.Entries())
		}
	})
}

func TestUndelete(t *testing.T) {
	successor := func(t *testing.T, n singleNode) string {
		claim := assignedClaim("data", "2Mi")
		claim.UID = "next"
		testkit.Must(t, n.client.Tracker().Add(claim))
		settle()
		return n.pv(t, "next").Spec.Local.Path
	}
	for name, test := range map[string]func(*testing.T, singleNode, lifecycle.Undeletion) (dir string){
		"before the claim exists": func(t *testing.T, n singleNode, u lifecycle.Undeletion) string {
			_, err := n.Undelete(t.Context(), u)
			testkit.Must(t, err)
			return successor(t, n)
		},
		"not into a claim with another kind of volume": func(t *testing.T, n singleNode, u lifecycle.Undeletion) string {
			claim := &corev1.PersistentVolumeClaim{}
			claim.Namespace = "media"
			claim.Name = "films"
			claim.Spec.VolumeName = "host-path"
			claim.Status.Phase = corev1.ClaimBound
			testkit.Must(t, n.client.Tracker().Add(claim))
			u.Claim = "media/films"
			if _, err := n.Undelete(t.Context(), u); err == nil || !strings.Contains(err.Error(), "volume import --overwrite media/films") {
				t.Errorf("got %v, want an error that names the import", err)
			}
			return u.Path
		},
		"into a claim with data": func(t *testing.T, n singleNode, u lifecycle.Undeletion) string {
			dir := successor(t, n)
			writeMarker(t, dir, "new")
			if _, err := n.Undelete(t.Context(), u); err == nil || readMarker(dir) != "new" {
				t.Fatalf("got %v, want the new data left alone", err)
			}
			u.Replace = true
			_, err := n.Undelete(t.Context(), u)
			testkit.Must(t, err)
			if got := n.purging(); len(got) != 1 || readMarker(got[0].Path) != "new" {
				t.Errorf("got %+v, want the new data in the trash", got)
			}
			return dir
		},
	} {
		t.Run(name, func(t *testing.T) {
			class := smallPool(t)
			synctest.Test(t, func(t *testing.T) {
				n := startSingleNode(t, class, assignedClaim("data", "1Mi"))
				n.deleteWithData(t, "data", "old")
				if got := readMarker(test(t, n, lifecycle.Undeletion{Path: n.purging()[0].Path})); got != "old" {
					t.Errorf("the claim has %q, want its old data", got)
				}
			})
		})
	}
}

// A backup brings back a claim that has since been deleted, and perhaps created again.
func TestRemedyPrefersNewerData(t *testing.T) {
	for name, tc := range map[string]struct {
		newer         *dirpool.Record
		first, second string
	}{
		"no other data":    {nil, "undelete pvc-data", "unbind pvc-data"},
		"newer data":       {&dirpool.Record{Claim: "default/data"}, "unbind pvc-data", "undelete pvc-data"},
		"data given up":    {&dirpool.Record{Claim: "default/data", Released: true}, "undelete pvc-data", "unbind pvc-data"},
		"of another claim": {&dirpool.Record{Claim: "default/other"}, "undelete pvc-data", "unbind pvc-data"},
	} {
		t.Run(name, func(t *testing.T) {
			class := smallPool(t)
			synctest.Test(t, func(t *testing.T) {
				n := startSingleNode(t, class, assignedClaim("data", "1Mi"))
				restored := n.pv(t, "data")
				n.deleteWithData(t, "data", "old")
				if r := tc.newer; r != nil {
					r.ClaimUID, r.Bytes = "next", mebibyte
					testkit.Must(t, class.Pool().Import(t.Context(), "pvc-next", *r, dirpool.QuotaNever, func(dir string) error {
						writeMarker(t, dir, "new")
						return nil
					}))
				}
				testkit.Must(t, n.client.Tracker().Add(restored))
				settle()
				entries := n.Entries()
				i := slices.IndexFunc(entries, func(s lifecycle.Status) bool { return s.Code == health.VolumeVanished })
				if i < 0 {
					t.Fatalf("got %+v, want a vanished volume", entries)
				}
				first, second, _ := strings.Cut(string(entries[i].Hint), "; ")
				wantText(t, first, `"holdfast disks `+tc.first+`"`)
				wantText(t, second, `"holdfast disks `+tc.second+`"`)
			})
		})
	}
}
