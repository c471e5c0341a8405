//go:build full

package joined_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpoint"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// TestCSI runs pods with CSI volumes in a real cluster, whose controllers bind claims and attach
// and detach volumes.
func TestCSI(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	n := &offline{joined.Start(t, joined.Config{Options: joined.Options{Checkpoint: &kubelet.Checkpoint{KeyFile: keyFile(t, 1)}}}), t}
	far, near := n.csiDriver("far.example.com", true), n.csiDriver("near.example.com", false)
	t.Run("a volume is attached first and detached last", func(t *testing.T) { n.in(t).attaches(far) })
	// A node may get claims and their volumes but not list them, although it tries. Check this
	// before the restart: a starting API server rejects requests for objects that it has not loaded
	// yet.
	checkPermissions(t, slices.DeleteFunc(n.Requests(""), func(r joined.Request) bool {
		return r.Verb == "list" && strings.Contains(r.URI, "/persistentvolume")
	}))
	t.Run("a volume that is never attached is mounted without the API", func(t *testing.T) { n.in(t).mountsOffline(near) })
	for _, d := range []*csidriver.Driver{far, near} {
		if broken := d.Broken(); len(broken) > 0 {
			t.Errorf("CSI protocol violations: %q", broken)
		}
	}
}

// csiDriver starts a driver with a volume and a claim for it, and waits until the API shows the
// driver as registered on the node.
func (n *offline) csiDriver(name string, attach bool) *csidriver.Driver {
	n.t.Helper()
	d := csidriver.New(csidriver.Config{Name: name, Dir: n.t.TempDir(), Mount: true})
	d.Serve(n.t)
	ctx, claim := n.t.Context(), claimOf(name)
	_, err := n.Admin.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSIDriverSpec{AttachRequired: &attach},
	}, metav1.CreateOptions{})
	n.must(err)
	size := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}
	once := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	_, err = n.Admin.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: claim},
		Spec: v1.PersistentVolumeSpec{
			Capacity: size, AccessModes: once, ClaimRef: &v1.ObjectReference{Namespace: metav1.NamespaceDefault, Name: claim},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: name, VolumeHandle: "handle"}},
		},
	}, metav1.CreateOptions{})
	n.must(err)
	_, err = n.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(ctx, &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: claim},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: once, StorageClassName: new(""), VolumeName: claim, Resources: v1.VolumeResourceRequirements{Requests: size},
		},
	}, metav1.CreateOptions{})
	n.must(err)
	d.Announce(n.t, filepath.Join(n.Instance.Path("kubelet"), "plugins_registry"))
	n.Eventually("the API knows driver "+name, func(ctx context.Context) (bool, error) {
		node, err := n.Admin.StorageV1().CSINodes().Get(ctx, n.Name, metav1.GetOptions{})
		return err == nil && slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == name }), err
	})
	return d
}

// claimOf names the claim, and the PersistentVolume, of a driver.
func claimOf(driver string) string {
	name, _, _ := strings.Cut(driver, ".")
	return name
}

// csiPod returns a pod with the volume of a driver.
func csiPod(driver string) *v1.Pod {
	p := joined.Pod(claimOf(driver))
	p.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "disk", MountPath: "/disk"}}
	p.Spec.Volumes = []v1.Volume{{Name: "disk", VolumeSource: v1.VolumeSource{
		PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claimOf(driver)},
	}}}
	return p
}

// attaches stands in for the driver's external attacher, alongside the cluster's attach/detach
// controller.
func (n *offline) attaches(far *csidriver.Driver) {
	n.t.Helper()
	attachments := n.Admin.StorageV1().VolumeAttachments()
	name := podvolumes.CSIAttachment("handle", "far.example.com", n.Name)
	patch := func(text string, subresources ...string) {
		n.t.Helper()
		_, err := attachments.Patch(n.t.Context(), name, types.MergePatchType, []byte(text), metav1.PatchOptions{}, subresources...)
		n.must(err)
	}
	pod := n.Create(csiPod("far.example.com"))
	n.Eventually("the cluster requests the attachment", func(ctx context.Context) (bool, error) {
		_, err := attachments.Get(ctx, name, metav1.GetOptions{})
		return err == nil, err
	})
	patch(`{"metadata":{"finalizers":["far.example.com/attached"]}}`)
	n.Eventually("the node reports the volume as in use", func(ctx context.Context) (bool, error) {
		node, err := n.Admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		return err == nil && slices.Contains(node.Status.VolumesInUse, podvolumes.CSIUniqueName("far.example.com", "handle")), err
	})
	if calls := far.Calls("NodeStageVolume", "NodePublishVolume"); len(calls) > 0 {
		n.t.Errorf("the driver was called before the volume was attached: %v", calls)
	}
	patch(`{"status":{"attached":true,"attachmentMetadata":{"device":"/dev/sdz"}}}`, "status")
	n.AwaitPodReady(pod.Name)
	if calls := far.Calls("NodeStageVolume"); len(calls) != 1 || !strings.Contains(fmt.Sprint(calls[0].Request), "/dev/sdz") {
		n.t.Errorf("the driver did not receive the publish context: %v", calls)
	}

	// The restarted agent continues from this state.
	n.KillAgent()
	n.Delete(pod.Name)
	n.StartAgent()
	n.Eventually("the cluster requests the detachment", func(ctx context.Context) (bool, error) {
		attachment, err := attachments.Get(ctx, name, metav1.GetOptions{})
		if err == nil && attachment.DeletionTimestamp == nil {
			err = errors.New("it is attached")
		}
		return err == nil, err
	})
	if left := far.Left(); len(left) > 0 {
		n.t.Errorf("detach was requested while the driver holds the volume: %q", left)
	}
	patch(`{"metadata":{"finalizers":null}}`)
	n.Eventually("nothing is attached", func(ctx context.Context) (bool, error) {
		_, err := attachments.Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), err
	})
	n.AwaitGone(pod.Name, pod.UID)
}

// awaitCheckpointedObjects waits until objects are checkpointed. It only reads: listing the checkpoint
// would remove a file that the agent is writing and force a retry.
func (n *offline) awaitCheckpointedObjects(keys ...checkpointfile.Key) {
	n.t.Helper()
	store := checkpoint.NewStore(checkpoint.StoreConfig{Dir: n.dir(), KeyFile: n.Options.Checkpoint.KeyFile})
	n.Eventually("the pod's objects are checkpointed", func(context.Context) (bool, error) {
		var errs []error
		for _, key := range keys {
			_, err := store.Read(key)
			errs = append(errs, err)
		}
		err := errors.Join(errs...)
		return err == nil, err
	})
}

// mountsOffline boots the node without the API server. The CSIDriver object comes from the
// checkpoint.
func (n *offline) mountsOffline(near *csidriver.Driver) {
	n.t.Helper()
	pod := n.Run(csiPod("near.example.com"))
	n.awaitCheckpointed(pod)
	n.awaitCheckpointedObjects(
		checkpointfile.Key{Kind: checkpointfile.ConfigMap, Namespace: pod.Namespace, Name: "kube-root-ca.crt"},
		checkpointfile.Key{Kind: checkpointfile.Claim, Namespace: pod.Namespace, Name: "near"},
		checkpointfile.Key{Kind: checkpointfile.PersistentVolume, Name: "near"},
		checkpointfile.Key{Kind: checkpointfile.CSIDriver, Name: "near.example.com"},
	)
	n.Reboot()
	n.Stop(controlplane.APIServer)
	near.Forget()
	n.StartAgent()
	n.awaitReport("the pod runs with its volume", readies("near ready"))
	if calls := near.Calls("NodePublishVolume"); len(calls) != 1 {
		n.t.Errorf("the volume was published %d times", len(calls))
	}
	n.Resume(controlplane.APIServer)
	n.AwaitPodReady(pod.Name)
	n.Delete(pod.Name)
	n.AwaitGone(pod.Name, pod.UID)
	if left := near.Left(); len(left) > 0 {
		n.t.Errorf("leftovers in the driver: %q", left)
	}
}
