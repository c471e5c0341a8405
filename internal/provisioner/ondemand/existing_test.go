package ondemand

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// writeMarker creates dir with a file that contains text.
func writeMarker(t *testing.T, dir, text string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(dir, 0o700))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "marker"), []byte(text), 0o600))
}

func readMarker(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, "marker")) // "" stands for a missing one
	return string(text)
}

// pv returns the PersistentVolume of an assignedClaim, or nil.
func (n singleNode) pv(t *testing.T, claim string) *corev1.PersistentVolume {
	pv, err := n.client.CoreV1().PersistentVolumes().Get(t.Context(), dirpool.Prefix+claim, metav1.GetOptions{})
	if err != nil {
		return nil
	}
	return pv
}

// release deletes an assignedClaim and releases its PersistentVolume with the policy Delete.
func (n singleNode) release(t *testing.T, claim string) {
	t.Helper()
	pv := n.pv(t, claim)
	pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeReleased, corev1.PersistentVolumeReclaimDelete
	testkit.Must(t, n.client.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), claim, metav1.DeleteOptions{}))
	// The fake API never binds the claim, so the informer's copy would get a new volume.
	synctest.Wait()
	_, err := n.client.CoreV1().PersistentVolumes().Update(t.Context(), pv, metav1.UpdateOptions{})
	testkit.Must(t, err)
	settle()
}

// check compares what the claim "data" got: the marker of existing data, "" for an empty volume, or
// an error.
func (n singleNode) check(t *testing.T, marker, wantErr string) {
	t.Helper()
	pv := n.pv(t, "data")
	if wantErr != "" {
		if got := n.entry("data"); pv != nil || !strings.Contains(fmt.Sprint(n.Entries()), wantErr) {
			t.Fatalf("got %+v and PV %v, want the error %q", got, pv, wantErr)
		}
		return
	}
	if pv == nil {
		t.Fatalf("no PersistentVolume: %+v", n.Entries())
	}
	if got := readMarker(pv.Spec.Local.Path); got != marker {
		t.Errorf("the claim got the data %q, want %q", got, marker)
	}
	if retained := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain; retained != (marker != "") {
		t.Errorf("reclaim policy %s; want Retain only for existing data", pv.Spec.PersistentVolumeReclaimPolicy)
	}
	if got := pv.Spec.Capacity.Storage().String(); got != "2Mi" {
		t.Errorf("capacity %s, want 2Mi", got)
	}
}

func TestRecovery(t *testing.T) {
	for name, tc := range map[string]struct {
		claims          []string // of the volumes pvc-0, pvc-1, ...
		kept            bool
		annotation      string
		marker, wantErr string
	}{
		"kept":                       {claims: []string{"default/other", "default/data"}, kept: true, marker: "pvc-1"},
		"left by 0.2.0":              {claims: []string{"default/data"}, wantErr: "did not record whether it was deleted"},
		"kept for another namespace": {claims: []string{"other/data"}, kept: true},
		"declined":                   {claims: []string{"default/data"}, kept: true, annotation: "none"},
		"ambiguous":                  {claims: []string{"default/data", "default/data"}, kept: true, wantErr: `one of ["pvc-0" "pvc-1"]`},
		"named":                      {claims: []string{"default/old", "default/data"}, annotation: "pvc-0", marker: "pvc-0"},
		"named in another namespace": {claims: []string{"other/data"}, annotation: "pvc-0", wantErr: `no volume "pvc-0"`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				class := dirpool.Class{HostDir: t.TempDir()}
				for i, claim := range tc.claims {
					name := fmt.Sprint(dirpool.Prefix, i)
					_, err := class.Pool().Create(name, claim, mebibyte, dirpool.QuotaNever)
					testkit.Must(t, err)
					writeMarker(t, class.HostPath(name), name)
				}
				if tc.kept {
					testkit.Must(t, class.Pool().MarkKept())
				}
				claim := assignedClaim("data", "2Mi")
				claim.Annotations[lifecycle.AnnRecover] = tc.annotation
				startSingleNode(t, class, claim).check(t, tc.marker, tc.wantErr)

				contents, err := class.Pool().Read()
				testkit.Must(t, err)
				switch dir := contents.Volumes["pvc-data_default_data"]; {
				case tc.wantErr != "":
				case dir == nil:
					t.Errorf("got the volumes %v, want one with a readable name", contents.Volumes)
				case dir.Kept:
					t.Error("the volume is still marked as kept, want it confirmed")
				case dir.Claim != "default/data":
					t.Errorf("claim: got %q, want default/data", dir.Claim)
				}
			})
		})
	}
}

func TestAdoption(t *testing.T) {
	for name, tc := range map[string]struct {
		dirs            []string
		marker, wantErr string
	}{
		"local-path's name": {dirs: []string{"pvc-1_default_data", "pvc-2_default_data2"}, marker: "pvc-1_default_data"},
		"plain name":        {dirs: []string{"default_data"}, marker: "default_data"},
		"other claims":      {dirs: []string{"pvc-1_other_data", "pvc-2_not-default_data", "data"}},
		"ambiguous":         {dirs: []string{"pvc-1_default_data", "pvc-2_default_data"}, wantErr: "rename all but one"},
		"missing directory": {wantErr: "adoptFrom of class local"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				class := dirpool.Class{HostDir: t.TempDir(), AdoptFrom: filepath.Join(t.TempDir(), "storage")}
				for _, dir := range tc.dirs {
					writeMarker(t, filepath.Join(class.AdoptFrom, dir), dir)
				}
				n := startSingleNode(t, class, assignedClaim("data", "2Mi"))
				if n.check(t, tc.marker, tc.wantErr); tc.marker == "" {
					return
				}
				n.release(t, "data")
				if got := n.entry("data"); got.State != lifecycle.StateReleased || readMarker(got.Path) != tc.marker {
					t.Errorf("after a release with the policy Delete: %+v, want the data retained", got)
				}
			})
		})
	}
}

func hostPathPV(path string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "manual"},
		Spec:       corev1.PersistentVolumeSpec{PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}},
	}
}

// The other provisioner would delete the directory along with its own PersistentVolume.
func TestNoAdoptionFromAnotherPV(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		class := dirpool.Class{HostDir: t.TempDir(), AdoptFrom: t.TempDir()}
		dir := filepath.Join(class.AdoptFrom, "pvc-1_default_data")
		writeMarker(t, dir, "data")
		startSingleNode(t, class, assignedClaim("data", "2Mi"), hostPathPV(dir)).check(t, "", "PersistentVolume manual also refers to it")
	})
}
