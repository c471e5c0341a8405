package claimdata

import (
	"io"
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1ac "k8s.io/client-go/applyconfigurations/core/v1"
	metav1ac "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func chartClaim(version string) *corev1ac.PersistentVolumeClaimApplyConfiguration {
	return corev1ac.PersistentVolumeClaim("app-data", "default").
		WithLabels(map[string]string{"version": version}).
		WithAnnotations(map[string]string{"meta.helm.sh/release-name": "app"})
}

// unbound binds a claim to a PersistentVolume, unbinds that, and returns the API.
func unbound(t *testing.T, claim *corev1ac.PersistentVolumeClaimApplyConfiguration, volume string) *fake.Clientset {
	t.Helper()
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "stale"},
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "default", Name: "app-data"}},
	}
	client := fake.NewClientset(pv)
	claims := client.CoreV1().PersistentVolumeClaims("default")
	bound, err := claims.Apply(t.Context(), claim, metav1.ApplyOptions{FieldManager: "helm"})
	if err != nil {
		t.Fatal(err)
	}
	bound.Spec.VolumeName = volume
	maps.Copy(bound.Annotations, map[string]string{helpers.AnnBindCompleted: "yes", lifecycle.AnnRecover: "pvc-old"})
	if _, err := claims.Update(t.Context(), bound, metav1.UpdateOptions{FieldManager: "binder"}); err != nil {
		t.Fatal(err)
	}
	if err := unbind(t.Context(), client.CoreV1(), pv, io.Discard); err != nil {
		t.Fatal(err)
	}
	if _, err := client.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("got %v, want the PersistentVolume deleted", err)
	}
	return client
}

func TestUnbindReplacesClaim(t *testing.T) {
	claims := unbound(t, chartClaim("1"), "stale").CoreV1().PersistentVolumeClaims("default")
	got, err := claims.Get(t.Context(), "app-data", metav1.GetOptions{})
	switch {
	case err != nil:
		t.Fatal(err)
	case got.Spec.VolumeName != "":
		t.Fatalf("volume name: got %q, want none", got.Spec.VolumeName)
	case !maps.Equal(got.Annotations, chartClaim("1").Annotations):
		t.Fatalf("got the annotations %v, want those that the chart created", got.Annotations)
	}
	if _, err := claims.Apply(t.Context(), chartClaim("2"), metav1.ApplyOptions{FieldManager: "helm"}); err != nil {
		t.Errorf("the chart's next version: %v", err)
	}
}

func TestUnbindLeavesClaimOfAnotherVolume(t *testing.T) {
	got, err := unbound(t, chartClaim("1"), "other").CoreV1().PersistentVolumeClaims("default").Get(t.Context(), "app-data", metav1.GetOptions{})
	if err != nil || got.Spec.VolumeName != "other" {
		t.Errorf("got %+v, %v; want the claim unchanged", got, err)
	}
}

func TestUnbindDeletesEphemeralClaim(t *testing.T) {
	owner := metav1ac.OwnerReference().WithAPIVersion("v1").WithKind("Pod").WithName("app").WithUID("1").WithController(true)
	claims := unbound(t, chartClaim("1").WithOwnerReferences(owner), "stale").CoreV1().PersistentVolumeClaims("default")
	if _, err := claims.Get(t.Context(), "app-data", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("got %v, want the claim deleted with its pod", err)
	}
}

func TestUnbindOfMissingVolume(t *testing.T) {
	stale := []lifecycle.Status{{PV: "pvc-1", Claim: "default/db"}}
	if err := reportMissing(io.Discard, "db", stale); err == nil || !strings.Contains(err.Error(), "pvc-1 (claim default/db)") {
		t.Errorf("a claim's name: got %v, want an error that names its PersistentVolume", err)
	}
	if err := reportMissing(io.Discard, "pvc-1", stale); err != nil {
		t.Errorf("a repeated command: %v", err)
	}
}
