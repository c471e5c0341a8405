package ondemand

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func storage(size string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
}

func newClaim(name, class, size string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &class,
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:        corev1.VolumeResourceRequirements{Requests: storage(size)},
		},
	}
}

// inUse returns a volume that is bound and has data.
func inUse() *volume {
	v := &volume{name: "pvc-1", dirName: "pvc-1", claim: newClaim("data", "c", "1Mi"), dir: &dirpool.Volume{Record: dirpool.Record{Bytes: mebibyte}}}
	v.pool = &pool{
		class: "c", Class: dirpool.Class{HostDir: "/pool"},
		Contents: dirpool.Contents{Initialized: true, Volumes: map[string]*dirpool.Volume{v.name: v.dir}},
	}
	v.claim.UID, v.claim.Spec.VolumeName = "1", v.name
	v.claim.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound, Capacity: storage("1Mi")}
	v.pv = newPV(v, &storagev1.StorageClass{}, &corev1.Node{})
	v.pv.Status.Phase, v.pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeBound, corev1.PersistentVolumeReclaimDelete
	v.dir.Record = v.updatedRecord()
	return v
}

func TestDecide(t *testing.T) {
	changes := map[string]func(*volume){
		"in use":          func(*volume) {},
		"no PV":           func(v *volume) { v.pv = nil },
		"no claim":        func(v *volume) { v.claim = nil },
		"no directory":    func(v *volume) { v.pool.Volumes = nil },
		"unbound":         func(v *volume) { v.claim.Spec.VolumeName, v.claim.Status.Phase = "", corev1.ClaimPending },
		"claim deleted":   func(v *volume) { v.claim.DeletionTimestamp = new(metav1.Now()) },
		"another's claim": func(v *volume) { v.claim.UID = "2" },
		"larger":          func(v *volume) { v.claim.Spec.Resources.Requests = storage("2Mi") },
		"pending":         func(v *volume) { v.dir.Pending = true },
		"kept":            func(v *volume) { v.dir.Kept = true },
		"adopted":         func(v *volume) { v.pool.Volumes, v.pv.Annotations[annAdopted] = nil, "true" },
		"empty":           func(v *volume) { v.dir.Empty = true },
		"unreadable":      func(v *volume) { v.dir.Err = errors.New("damaged") },
		"purging":         func(v *volume) { v.pool.Volumes, v.pool.Purging = nil, []string{v.name} },
		"disk unmounted":  func(v *volume) { v.pool.Contents = dirpool.Contents{} },
		"class renamed":   func(v *volume) { v.pool.class = "d" },
		"another path":    func(v *volume) { v.pv.Spec.Local.Path = "/etc" },
		"released":        func(v *volume) { v.claim, v.pv.Status.Phase = nil, corev1.VolumeReleased },
		"retained":        func(v *volume) { v.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain },
		"rescued":         func(v *volume) { v.pv.Spec.ClaimRef = nil },
		"recorded":        func(v *volume) { v.dir.Record = v.updatedRecord() },
		"ephemeral":       func(v *volume) { v.dir.Ephemeral = true },
		"detached":        func(v *volume) { v.dir.Detached = true },
		"pool moved":      func(v *volume) { v.pool.HostDir = "/new" },
		"being moved":     func(v *volume) { v.dir.Replacement = []byte("{}") },
		"PV deleted":      func(v *volume) { v.pv.DeletionTimestamp = new(metav1.Now()) },
	}
	for _, tc := range []struct {
		changes string
		want    step // "": there is no volume
	}{
		{"unbound, no PV, no directory", provision},
		{"unbound, no PV, no directory, claim deleted", ""},
		{"unbound, no PV, purging", purge},
		{"unbound, no PV, pending, empty", provision},
		{"no claim, no PV, pending, empty", discard},
		{"no claim, no PV, pending", noAction},
		{"pending", updateRecord},
		{"kept", updateRecord},
		{"kept, no claim, no PV", noAction},
		{"adopted", noAction},
		{"adopted, larger", expand},
		{"adopted, released", noAction},
		{"in use", noAction},
		{"larger", expand},
		{"larger, another's claim", noAction},
		{"PV deleted", noAction},
		{"no PV", provision},
		{"no PV, another's claim", noAction},
		{"no PV, no directory", ""},
		{"no PV, no claim, empty", noAction},
		{"no directory", report},
		{"unreadable, larger", report},
		{"released", discard},
		{"released, class renamed", discard},
		{"released, PV deleted", discard},
		{"released, rescued", noAction},
		{"released, another path", report},
		{"released, disk unmounted", report},
		{"released, disk unmounted, PV deleted", removeFinalizer},
		{"released, purging, PV deleted", purge},
		{"released, no directory", deletePV},
		{"released, no directory, PV deleted", removeFinalizer},
		{"released, retained", updateRecord},
		{"released, retained, recorded", noAction},
		{"released, retained, PV deleted", updateRecord},
		{"released, retained, recorded, PV deleted", removeFinalizer},
		{"ephemeral, no PV, no claim", discard},
		{"ephemeral, released, retained, recorded, no PV", noAction},
		{"detached", attach},
		{"pool moved", relocate},
		{"pool moved, released", relocate},
		{"being moved, no PV, no claim", relocate},
		{"being moved", updateRecord},
	} {
		t.Run(tc.changes, func(t *testing.T) {
			v := inUse()
			for name := range strings.SplitSeq(tc.changes, ", ") {
				changes[name](v)
			}
			var got step
			for _, joined := range join([]*pool{v.pool}, listOf(v.pv), listOf(v.claim)) {
				got += decide(joined)
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func listOf[T any](item *T) []*T {
	if item == nil {
		return nil
	}
	return []*T{item}
}

func TestAvailable(t *testing.T) {
	// on returns a pool with one volume on a filesystem of 100 MiB of which 60 are free.
	on := func(device uint64, size, used int64, capacity string) *pool {
		p := &pool{Contents: dirpool.Contents{
			Filesystem: dirpool.Filesystem{Device: device, Size: 100 * mebibyte, Free: 60 * mebibyte},
			Volumes:    map[string]*dirpool.Volume{"v": {Record: dirpool.Record{Bytes: size * mebibyte}, Used: used * mebibyte, Counted: used > 0}},
		}}
		if capacity != "" {
			p.Capacity = new(resource.MustParse(capacity))
		}
		return p
	}
	for name, tc := range map[string]struct {
		pools []*pool
		want  int64
	}{
		"the unused part of a volume is allocated": {[]*pool{on(1, 30, 10, "")}, 40},
		"uncounted, no more than is free":          {[]*pool{on(1, 30, 0, "")}, 60},
		"uncounted, no more than is unallocated":   {[]*pool{on(1, 70, 0, "")}, 30},
		"classes share their filesystem":           {[]*pool{on(1, 30, 10, ""), on(1, 15, 5, ""), on(2, 50, 1, "")}, 30},
		"a capacity may overcommit":                {[]*pool{on(1, 30, 10, "500Mi"), on(1, 15, 5, "")}, 470},
		"never negative":                           {[]*pool{on(1, 30, 10, "10Mi")}, 0},
	} {
		if got := available(tc.pools[0], tc.pools); got != tc.want*mebibyte {
			t.Errorf("%s: got %s, want %dMi", name, quantity(got), tc.want)
		}
	}
}

func TestRequested(t *testing.T) {
	for size, want := range map[string]int64{"1m": mebibyte, "1Mi": mebibyte, "1G": 954 * mebibyte, "1e30": 1 << 62, "8Ei": 1 << 62} {
		if got := requested(newClaim("data", "c", size)); got != want {
			t.Errorf("%s: got %d, want %d", size, got, want)
		}
	}
}

func TestCheckClaim(t *testing.T) {
	type (
		spec  = corev1.PersistentVolumeClaimSpec
		class = storagev1.StorageClass
	)
	for field, change := range map[string]func(*spec, *class){
		"provisioner":               func(_ *spec, c *class) { c.Provisioner = "other" },
		"parameters":                func(_ *spec, c *class) { c.Parameters = map[string]string{"a": "b"} },
		"volumeMode":                func(s *spec, _ *class) { s.VolumeMode = new(corev1.PersistentVolumeBlock) },
		"accessModes":               func(s *spec, _ *class) { s.AccessModes[0] = corev1.ReadWriteMany },
		"selector":                  func(s *spec, _ *class) { s.Selector = &metav1.LabelSelector{} },
		"dataSource":                func(s *spec, _ *class) { s.DataSourceRef = &corev1.TypedObjectReference{} },
		"volumeAttributesClassName": func(s *spec, _ *class) { s.VolumeAttributesClassName = new("fast") },
	} {
		claim, c := newClaim("data", "c", "1Mi"), &class{Provisioner: dirpool.Provisioner}
		change(&claim.Spec, c)
		if err := checkClaim(claim, c, false); err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: got %v, want an error that names the field", field, err)
		}
		if err := checkClaim(claim, c, true); (err == nil) != (field == "accessModes") {
			t.Errorf("%s, on a single node: got %v", field, err)
		}
	}
}
