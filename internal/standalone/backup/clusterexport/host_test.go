package clusterexport

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

func TestPodOfMount(t *testing.T) {
	for path, want := range map[string]string{
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~local-volume/pv":          "uid",
		"/var/lib/kubelet/plugins/kubernetes.io~local-volume/volumeDevices/pv/uid": "uid",
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~local-volume/other-pv":    "",
		"/var/lib/kubelet/pods/uid/volumes/kubernetes.io~secret/pv":                "",
	} {
		equal(t, path, podOfMount(path, "pv"), want)
	}
}

func TestCheckMount(t *testing.T) {
	testenv.Need(t, "root")
	data, node, cluster := t.TempDir(), t.TempDir(), t.TempDir()
	pv := &corev1.PersistentVolume{}
	pv.Name, pv.Annotations = "pv", map[string]string{exportedAnnotation: "true"}
	pv.Spec.Local = &corev1.LocalVolumeSource{Path: data}

	disktest.PodWithMount(t, node, "own", "pv", data)
	disktest.PodWithMount(t, t.TempDir(), "of-a-copy", "pv", t.TempDir())
	must(t, Record{}.CheckMount(pv, node))

	stop := disktest.PodWithMount(t, cluster, "foreign", "pv", data)
	if err := (Record{}).CheckMount(pv, node); err == nil {
		t.Error("the volume may be mounted while a pod of the cluster has it")
	}
	restored := pv.DeepCopy()
	restored.UID, restored.Annotations = "uid", nil
	if err := (Record{Volumes: []types.UID{"uid"}}).CheckMount(restored, node); err == nil {
		t.Error("after a restore, the volume may be mounted while a pod of the cluster has it")
	}
	stop()
	must(t, Record{}.CheckMount(pv, node))
}
