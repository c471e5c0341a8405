//go:build full

package provisionertest

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// testJobs uses the real Job controller and simulates the kubelet.
func testJobs(t *testing.T, c *Cluster) {
	n := c.NewNode(t, func(node *v1.Node) { node.Name = strings.Repeat("long.", 50) + "one" })
	n.Kubeconfig, n.Config.JobImage = c.UpstreamKubeconfig, "holdfast.local/cleaner"
	n.Set("useJobForCleaning", "true")
	n.Set("jobTolerations", "[{key: storage, operator: Exists}]")
	n.Set("typo", "1")
	device := n.addDevice("a")
	disktest.Tmpfs(t, n.Path("mount"))
	n.Start()
	n.AwaitEvent(n.Object.Name, "ProvisionerConfigInvalid", "typo") // a name of 253 characters has events too
	mount, pv := use(t, n, "mount"), use(t, n, "a")
	n.Release(mount)
	n.Release(pv)
	awaitWiped(t, n, "mount", mount)

	jobs := c.Client.BatchV1().Jobs("default")
	job := &batchv1.Job{}
	awaitNextJob := func() {
		t.Helper()
		last := job.UID
		n.Await("there is a new Job", func() bool {
			var err error
			job, err = jobs.Get(t.Context(), "cleanup-"+pv.Name, metav1.GetOptions{})
			return err == nil && job.UID != last
		})
	}
	awaitNextJob()
	hostname, pod := n.Object.Labels[v1.LabelHostname], job.Spec.Template.Spec
	main := pod.Containers[0]
	got := []any{
		job.Labels, job.Annotations["device"], pod.NodeSelector, pod.Tolerations, pod.RestartPolicy,
		[]string{main.Name, main.Image, main.Command[0], main.Env[0].Name, main.Env[0].Value},
		*main.SecurityContext.Privileged,
		[]string{pod.Volumes[0].HostPath.Path, main.VolumeMounts[0].MountPath, pod.Volumes[1].HostPath.Path},
	}
	want := []any{
		map[string]string{v1.LabelHostname: hostname, "pv": pv.Name, "pvuuid": string(pv.UID)},
		n.Path("a"),
		map[string]string{v1.LabelHostname: hostname},
		[]v1.Toleration{{Key: "storage", Operator: "Exists"}},
		v1.RestartPolicyOnFailure,
		[]string{"cleaner", "holdfast.local/cleaner", "/scripts/blkdiscard.sh", "LOCAL_PV_BLKDEVICE", n.Path("a")},
		true,
		[]string{n.HostDir, n.Dir, "/dev"},
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
	_, err := time.Parse(time.RFC3339Nano, job.Annotations["start-time"])
	testkit.Must(t, err)

	t.Log("the Job is taken back when the link leads to another disk")
	n.addDevice("a")
	n.AwaitState("a", lifecycle.StateFailed, "put the volume back")
	if _, err := jobs.Get(t.Context(), job.Name, metav1.GetOptions{}); err == nil {
		t.Fatal("the Job is still there")
	}
	n.Link(device.Path, "a")
	awaitNextJob()

	t.Log("one that fails is replaced")
	_, err = jobs.Patch(t.Context(), job.Name, types.MergePatchType, []byte(`{"spec":{"activeDeadlineSeconds":0}}`), metav1.PatchOptions{})
	testkit.Must(t, err)
	n.AwaitEvent(pv.Name, "VolumeFailedDelete", "deadline")
	awaitNextJob()

	t.Log("its success is not believed")
	succeed(t, n, job)
	awaitNextJob()
	n.wantSame("a", pv)

	t.Log("it outlives the provisioner")
	n.Stop()
	n.Start()
	n.AwaitState("a", lifecycle.StateCleaning, "")
	disktest.Run(t, "blkdiscard", "--force", device.Path)
	succeed(t, n, job)
	awaitWiped(t, n, "a", pv)
	n.awaitMetric(`persistentvolume_delete_total{mode="Block",type="job"} 1`)
	if _, err := jobs.Get(t.Context(), job.Name, metav1.GetOptions{}); err == nil {
		t.Error("the Job is left")
	}
}

func succeed(t *testing.T, n *Node, job *batchv1.Job) {
	t.Helper()
	pods := n.Cluster.Client.CoreV1().Pods(job.Namespace)
	n.Await("the Job has a pod", func() bool {
		list, err := pods.List(t.Context(), metav1.ListOptions{LabelSelector: batchv1.ControllerUidLabel + "=" + string(job.UID)})
		testkit.Must(t, err)
		for _, pod := range list.Items {
			_, err := pods.Patch(t.Context(), pod.Name, types.MergePatchType, []byte(`{"status":{"phase":"Succeeded"}}`), metav1.PatchOptions{}, "status")
			testkit.Must(t, err)
		}
		return len(list.Items) > 0
	})
}
