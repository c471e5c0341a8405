package volumeplugin

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestStaleVolumeIsNotSetUp(t *testing.T) {
	marked := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{wellknown.VolumeCondition: wellknown.VolumeStale}}}
	// The directory of unmarked was passed on to another claim.
	dir := t.TempDir() + "/pvc-1"
	testkit.WriteFile(t, dir+"/volume.json", `{"version": 1, "claimUID": "2", "formerClaims": ["1"]}`)
	unmarked := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-1"}}
	unmarked.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": wellknown.DirectoryProvisioner}
	unmarked.Spec.Local = &v1.LocalVolumeSource{Path: dir + "/data"}
	unmarked.Spec.ClaimRef = &v1.ObjectReference{UID: "1"}
	rejectAll := func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error {
		return errors.New("stale")
	}
	for name, tc := range map[string]struct {
		pv    *v1.PersistentVolume
		check func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error
	}{
		"in a cluster": {marked, nil},
		"not marked":   {unmarked, nil},
		"standalone":   {&v1.PersistentVolume{}, rejectAll},
	} {
		for _, block := range []bool{false, true} {
			h := New(Config{Dir: t.TempDir(), CheckLocal: tc.check, Log: slog.New(slog.DiscardHandler)})
			v := &podvolumes.Volume{ID: podvolumes.ID{Kind: podvolumes.Local, Dir: "pv", Block: block}, PodUID: "uid", HostPath: "/missing", PV: tc.pv}
			if _, err := h.SetUp(t.Context(), v); err == nil || !strings.Contains(err.Error(), "stale") {
				t.Errorf("%s, block: %v: got %v, want it rejected as stale", name, block, err)
			}
		}
	}
}

func TestDirectoryDoesNotGrowBeyondItsFilesystem(t *testing.T) {
	h := New(Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	v := &podvolumes.Volume{ID: podvolumes.ID{Kind: podvolumes.Local, Dir: "pv"}, HostPath: t.TempDir(), GrowTo: 1 << 62}
	if err := h.Grow(t.Context(), v); !errors.Is(err, podvolumes.ErrCannotGrow) {
		t.Errorf("got %v, want ErrCannotGrow", err)
	}
}
