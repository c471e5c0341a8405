package localapi

import (
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testBinding(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, "binding")
	pods := client.CoreV1().Pods("binding")
	createPod(t, client, testPod("binding", "free", nil))
	testkit.Until(t, "pod bound", func() bool {
		p, err := pods.Get(t.Context(), "free", metav1.GetOptions{})
		return err == nil && p.Spec.NodeName == "node1"
	})
	createPod(t, client, testPod("binding", "picky", func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"no": "where"} }))
	testkit.Until(t, "pod marked unschedulable", func() bool {
		p, err := pods.Get(t.Context(), "picky", metav1.GetOptions{})
		if err != nil {
			return false
		}
		for _, c := range p.Status.Conditions {
			if c.Type == corev1.PodScheduled && c.Reason == corev1.PodReasonUnschedulable && strings.Contains(c.Message, "selector") {
				return true
			}
		}
		return false
	})
	testkit.Until(t, "event", func() bool {
		events, err := client.CoreV1().Events("binding").List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=picky,reason=FailedScheduling"})
		return err == nil && len(events.Items) == 1
	})
}

// A claim is bound immediately, or with its first consumer, which may be a static pod.
func testClaims(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, "claims")
	wait := storagev1.VolumeBindingWaitForFirstConsumer
	_, err := client.StorageV1().StorageClasses().Create(t.Context(), &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "late"}, Provisioner: "kubernetes.io/no-provisioner", VolumeBindingMode: &wait,
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		claim, class string
		consumer     func(*testing.T)
	}{
		// Without a class of its own, the volume could be bound to the claim of another test.
		{"now", "immediate", nil},
		{"first", "late", func(t *testing.T) {
			createPod(t, client, testPod("claims", "first", mounting("first")))
		}},
		{"static", "late", func(t *testing.T) {
			createPod(t, clientFor(t, s.KubeletConfig()), testPod("claims", "static", func(p *corev1.Pod) {
				mounting("static")(p)
				p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "hash"}
				p.Spec.NodeName = "node1"
			}))
		}},
	} {
		t.Run(tc.claim, func(t *testing.T) {
			createVolume(t, s, "claims-"+tc.claim, tc.class)
			_, err := client.CoreV1().PersistentVolumeClaims("claims").Create(t.Context(), &corev1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{Name: tc.claim},
				Spec: corev1.PersistentVolumeClaimSpec{
					StorageClassName: &tc.class, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
					Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
				},
			}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if tc.consumer != nil {
				tc.consumer(t)
			}
			testkit.Until(t, "claim bound", func() bool {
				c, err := client.CoreV1().PersistentVolumeClaims("claims").Get(t.Context(), tc.claim, metav1.GetOptions{})
				return err == nil && c.Status.Phase == corev1.ClaimBound
			})
		})
	}
	testkit.Until(t, "pod with a claim bound", func() bool {
		p, err := client.CoreV1().Pods("claims").Get(t.Context(), "first", metav1.GetOptions{})
		return err == nil && p.Spec.NodeName == "node1"
	})
	// A claim in use is retained until its pod is deleted.
	if err := client.CoreV1().PersistentVolumeClaims("claims").Delete(t.Context(), "first", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c, err := client.CoreV1().PersistentVolumeClaims("claims").Get(t.Context(), "first", metav1.GetOptions{})
	if err != nil || c.DeletionTimestamp == nil {
		t.Errorf("a claim in use after its deletion: %v, %v", c.DeletionTimestamp, err)
	}
}

// A generic ephemeral volume gets a claim, which is deleted with its pod.
func testEphemeralClaims(t *testing.T, s *Server) {
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, "own")
	createVolume(t, s, "own-scratch", "own-class")
	createPod(t, client, testPod("own", "worker", func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
			VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: corev1.PersistentVolumeClaimSpec{
				StorageClassName: new("own-class"), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
			}},
		}}}}
	}))
	claims := client.CoreV1().PersistentVolumeClaims("own")
	testkit.Until(t, "the pod's claim bound", func() bool {
		c, err := claims.Get(t.Context(), "worker-scratch", metav1.GetOptions{})
		return err == nil && c.Status.Phase == corev1.ClaimBound && len(c.OwnerReferences) == 1 && c.OwnerReferences[0].Name == "worker"
	})
	if err := client.CoreV1().Pods("own").Delete(t.Context(), "worker", metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the claim gone with its pod", func() bool {
		_, err := claims.Get(t.Context(), "worker-scratch", metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}

// The kubelet may read trust bundles and its certificate requests.
func testTrustBundles(t *testing.T, s *Server) {
	client, kubelet := clientFor(t, s.AdminConfig()).CertificatesV1(), clientFor(t, s.KubeletConfig()).CertificatesV1()
	bundle := &certificatesv1.ClusterTrustBundle{
		ObjectMeta: metav1.ObjectMeta{Name: "ours"}, Spec: certificatesv1.ClusterTrustBundleSpec{TrustBundle: string(s.pki.CertPEM())},
	}
	if _, err := client.ClusterTrustBundles().Create(t.Context(), bundle, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	list, err := kubelet.ClusterTrustBundles().List(t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) != 1 {
		t.Errorf("the node reads %v, %v", list, err)
	}
	if _, err := kubelet.PodCertificateRequests("default").List(t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName=node1,metadata.name=x"}); err != nil {
		t.Errorf("the node reads its requests: %v", err)
	}
	if _, err := kubelet.ClusterTrustBundles().Create(t.Context(), bundle, metav1.CreateOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("the node creates a bundle: %v", err)
	}
}

func mounting(claim string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}}}
	}
}

func createVolume(t *testing.T, s *Server, name, class string) {
	t.Helper()
	_, err := clientFor(t, s.AdminConfig()).CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeSpec{
			StorageClassName: class, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Capacity:               corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/mnt/" + name}},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"node1"}}},
			}}}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}
