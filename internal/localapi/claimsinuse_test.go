package localapi

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/client-go/kubernetes/fake"
	core "k8s.io/kubernetes/pkg/apis/core"
)

func TestDeletionOfAClaimInUse(t *testing.T) { synctest.Test(t, testDeletionOfAClaimInUse) }

func testDeletionOfAClaimInUse(t *testing.T) {
	type world struct {
		pod       *corev1.Pod
		namespace *corev1.Namespace
		// definedUntil is when the node notices that no file defines the claim.
		definedUntil time.Time
	}
	for name, tc := range map[string]struct {
		change       func(*world)
		wantRejected bool
	}{
		"a pod runs on it":                {func(*world) {}, true},
		"no file defines it":              {func(w *world) { w.definedUntil = time.Now() }, false},
		"its file has just been removed":  {func(w *world) { w.definedUntil = time.Now().Add(3 * time.Second) }, false},
		"the pod has another claim":       {func(w *world) { w.pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "other" }, false},
		"the pod waits for a lost volume": {func(w *world) { w.pod.Status.Phase = corev1.PodPending }, false},
		"the pod has ended":               {func(w *world) { w.pod.Status.Phase = corev1.PodSucceeded }, false},
		"the pod is being deleted":        {func(w *world) { w.pod.DeletionTimestamp = new(metav1.Now()) }, false},
		"the namespace is being deleted":  {func(w *world) { w.namespace.DeletionTimestamp = new(metav1.Now()) }, false},
	} {
		w := &world{pod: &corev1.Pod{}, namespace: &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}, definedUntil: time.Now().Add(time.Hour)}
		w.pod.Namespace, w.pod.Name, w.pod.Status.Phase = "shop", "db", corev1.PodRunning
		w.pod.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}}}
		tc.change(w)

		plugin := claimsInUsePlugin{fake.NewClientset(w.pod, w.namespace), func(metav1.Object) (bool, bool) { return time.Now().Before(w.definedUntil), true }}
		claim := &core.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}}
		kind, resource := corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"), corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims")
		err := plugin.Validate(t.Context(), admission.NewAttributesRecord(nil, claim, kind, "shop", "db", resource, "", admission.Delete, nil, false, nil), nil)
		if (err != nil) != tc.wantRejected {
			t.Errorf("%s: got %v, want rejected: %t", name, err, tc.wantRejected)
		}
	}
}
