package claimdata

import (
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestExportedVolumesAreProtectedAgain(t *testing.T) {
	const retain, erase = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
	n := newTestNode(t)
	first := n.directory("first", oldFiles()).pv
	second := n.hostPath("second", "srv", oldFiles()).pv
	changed := n.directory("changed", oldFiles()).pv
	other := n.directory("other", oldFiles()).pv
	gate := New(n.cfg)
	volumes := fake.NewClientset(first, second, changed, other).CoreV1().PersistentVolumes()
	testkit.Must(t, gate.MarkExported(t.Context(), volumes, []string{first.Name, changed.Name}))
	testkit.Must(t, gate.MarkExported(t.Context(), volumes, []string{second.Name}))
	if !gate.recordOfPV(first).Exported || gate.recordOfPV(other).Exported {
		t.Errorf("got the records %+v and %+v", gate.recordOfPV(first), gate.recordOfPV(other))
	}

	// An older store is restored, but for one volume whose policy the operator has set to Delete again.
	changed.Annotations = map[string]string{AnnExported: "true"}
	volumes = fake.NewClientset(first, second, changed, other).CoreV1().PersistentVolumes()
	testkit.Must(t, gate.ProtectExported(t.Context(), volumes))
	for name, want := range map[string]corev1.PersistentVolumeReclaimPolicy{first.Name: retain, second.Name: retain, changed.Name: erase, other.Name: erase} {
		pv, err := volumes.Get(t.Context(), name, metav1.GetOptions{})
		testkit.Must(t, err)
		if got := pv.Spec.PersistentVolumeReclaimPolicy; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestExportedVolumesAreNotPurged(t *testing.T) {
	n := newTestNode(t)
	pv := n.directory("db", oldFiles()).pv
	gate := New(n.cfg)
	testkit.Must(t, gate.CheckPurge())

	testkit.Must(t, gate.MarkExported(t.Context(), fake.NewClientset(pv).CoreV1().PersistentVolumes(), []string{pv.Name}))
	wantError(t, gate.CheckPurge(), "a cluster may be using")

	// The volume's record outlives the list, which an uninstall removes.
	testkit.Must(t, os.Remove(n.cfg.ExportedFile))
	wantError(t, gate.CheckPurge(), "a cluster may be using")
}

func TestPodOfMount(t *testing.T) {
	for path, want := range map[string]string{
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~local-volume/pv":          "uid",
		"/var/lib/kubelet/plugins/kubernetes.io~local-volume/volumeDevices/pv/uid": "uid",
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~local-volume/other-pv":    "",
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~secret/pv":                "",
	} {
		if got := podOfMount(path, "pv"); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestVolumeThatClusterUses(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	v := n.directory("db", oldFiles())
	gate := New(n.cfg)
	testkit.Must(t, gate.MarkExported(t.Context(), fake.NewClientset(v.pv).CoreV1().PersistentVolumes(), []string{v.pv.Name}))
	disktest.PodWithMount(t, n.cfg.PodsDir, "own", v.pv.Name, v.Path)
	disktest.PodWithMount(t, t.TempDir(), "of-a-copy", v.pv.Name, t.TempDir())
	testkit.Must(t, n.checkMount(gate, v))

	// The PersistentVolume of the test has no annotation, like one from an older backup.
	stop := disktest.PodWithMount(t, t.TempDir(), "foreign", v.pv.Name, v.Path)
	wantError(t, n.checkMount(gate, v), "a pod of the cluster has it")
	testkit.Must(t, os.Remove(n.cfg.ExportedFile))
	wantError(t, n.checkMount(gate, v), "a pod of the cluster has it")
	stop()
	testkit.Must(t, n.checkMount(gate, v))
}
