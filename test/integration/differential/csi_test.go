//go:build full

package differential

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// A csiCase is the life of one volume.
type csiCase struct {
	name  string
	block bool
	run   func(*csiVolume)
	// calls are those of the upstream kubelet. holdfast is set where Holdfast's differ, for a reason
	// that test/compat.tsv gives.
	calls, holdfast string
	// collapse counts consecutive calls of one method once, where their number depends on timing.
	collapse bool
}

func csiCases() []csiCase {
	once := func(v *csiVolume) { v.remove(v.Run(v.pod("a"))) }
	cases := []csiCase{
		{name: "a device", block: true, run: once, calls: "stage publish unpublish unstage"},
		{name: "two pods", calls: "stage publish publish unpublish unpublish unstage", run: func(v *csiVolume) {
			a, b := v.Run(v.pod("a")), v.Run(v.pod("b"))
			v.recordGauges()
			v.remove(a)
			v.remove(b)
		}},
		{name: "online expansion", calls: "stage publish expand unpublish unstage", run: func(v *csiVolume) { v.expandOnline(resizePending) }},
		{name: "expansion after another node", calls: "stage publish expand unpublish unstage", run: func(v *csiVolume) { v.expandOnline(resizeFinished) }},
		{name: "deletion while staging fails", collapse: true, calls: "stage", holdfast: "stage unpublish unstage", run: func(v *csiVolume) {
			v.abandon("NodeStageVolume")
		}},
		{name: "deletion while publishing fails", collapse: true, calls: "stage publish unstage", holdfast: "stage publish unpublish unstage", run: func(v *csiVolume) {
			v.abandon("NodePublishVolume")
		}},
	}
	for _, mode := range rpcfault.Modes() {
		for _, c := range []struct{ method, calls, holdfast string }{
			{"NodeStageVolume", "stage stage publish unpublish unstage", ""},
			{"NodePublishVolume", "stage publish publish unpublish unstage", ""},
			{"NodeExpandVolume", "stage publish expand publish expand expand unpublish unstage", "stage publish expand expand unpublish unstage"},
			{"NodeUnpublishVolume", "stage publish unpublish unpublish unstage", ""},
			{"NodeUnstageVolume", "stage publish unpublish unstage unstage", "stage publish unpublish unstage unpublish unstage"},
		} {
			cases = append(cases, csiCase{name: fmt.Sprintf("%s fails, %s", c.method, mode), calls: c.calls, holdfast: c.holdfast, run: func(v *csiVolume) {
				if c.method == "NodeExpandVolume" {
					v.resize(resizePending)
				}
				v.driver.Faults.Fail(c.method, mode)
				once(v)
			}})
		}
	}
	return cases
}

// TestCSIMatchesUpstream compares the calls that a driver gets from the two kubelets, and the series
// that they serve about those calls.
func TestCSIMatchesUpstream(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare", "loop")
	ours := joined.Start(t, joined.Config{Name: "node-h"})
	theirs := joined.Start(t, joined.Config{Name: "node-u", Beside: ours})
	startUpstream(t, theirs)

	t.Run("volumes", func(t *testing.T) {
		for i, c := range csiCases() {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				want := newCSIVolume(t, theirs, i, c).play(c.calls)
				calls := c.calls
				if c.holdfast != "" {
					calls = c.holdfast
				}
				got := newCSIVolume(t, ours, i, c).play(calls)
				if diff := cmp.Diff(got, want); diff != "" {
					t.Errorf("series (-Holdfast +upstream):\n%s", diff)
				}
			})
		}
	})
	t.Run("missing series are documented", func(t *testing.T) { checkMissingSeries(t, ours, theirs) })
}

// A csiVolume is a bound claim on one node. It has a driver of its own, and everything has the same name.
type csiVolume struct {
	*joined.Node
	t      *testing.T
	c      csiCase
	name   string
	driver *csidriver.Driver
	series []string
}

func newCSIVolume(t *testing.T, n *joined.Node, id int, c csiCase) *csiVolume {
	t.Helper()
	dir, err := os.MkdirTemp("", "csi") //nolint:usetesting // the path of a socket must be short
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, os.RemoveAll(dir)) })
	v := &csiVolume{Node: n.In(t), t: t, c: c, name: fmt.Sprintf("v%02d-%s", id, n.Name)}
	v.driver = csidriver.New(csidriver.Config{Name: v.name, Dir: dir, Mount: true})
	v.driver.Serve(t)
	mode := v1.PersistentVolumeFilesystem
	if c.block {
		mode = v1.PersistentVolumeBlock
		testkit.Must(t, os.MkdirAll(filepath.Dir(v.driver.Data(v.name)), 0o755))
		testkit.Must(t, os.Symlink(disktest.Loop(t, 16*mib).Path, v.driver.Data(v.name)))
	}

	ctx, meta := t.Context(), metav1.ObjectMeta{Name: v.name}
	size, modes := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}, []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
	_, err = n.Admin.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{ObjectMeta: meta, Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = n.Admin.StorageV1().StorageClasses().Create(ctx, &storagev1.StorageClass{ObjectMeta: meta, Provisioner: v.name, AllowVolumeExpansion: new(true)}, metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = n.Admin.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{ObjectMeta: meta, Spec: v1.PersistentVolumeSpec{
		StorageClassName: v.name, Capacity: size, AccessModes: modes, VolumeMode: &mode,
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: v.name, VolumeHandle: v.name}},
	}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	claims := n.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault)
	_, err = claims.Create(ctx, &v1.PersistentVolumeClaim{ObjectMeta: meta, Spec: v1.PersistentVolumeClaimSpec{
		StorageClassName: &v.name, AccessModes: modes, VolumeMode: &mode, VolumeName: v.name, Resources: v1.VolumeResourceRequirements{Requests: size},
	}}, metav1.CreateOptions{})
	testkit.Must(t, err)

	v.driver.Announce(t, n.Instance.Path("kubelet", "plugins_registry"))
	v.Eventually("the driver is registered and the claim bound", func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, v.name, metav1.GetOptions{})
		return err == nil && claim.Status.Phase == v1.ClaimBound && len(v.driver.Calls("NotifyRegistrationStatus")) > 0, err
	})
	return v
}

// play runs the case, checks the driver's calls, and returns the series that were recorded.
func (v *csiVolume) play(want string) []string {
	v.c.run(v)
	// Upstream unstages a volume after its pod is gone.
	v.Eventually(v.Name+" has made the calls "+want, func(context.Context) (bool, error) {
		got, left := v.calls(), v.driver.Left()
		return got == want && len(left) == 0, fmt.Errorf("got %q, and the driver has %q", got, left)
	})
	if broken := v.driver.Broken(); len(broken) > 0 {
		v.t.Errorf("%s violates the specification: %q", v.Name, broken)
	}
	if v.c.holdfast == "" {
		v.recordOperations()
	}
	return v.series
}

func (v *csiVolume) calls() string {
	var names []string
	for _, c := range v.driver.Calls("NodeStageVolume", "NodePublishVolume", "NodeExpandVolume", "NodeUnpublishVolume", "NodeUnstageVolume") {
		name := strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(c.Name, "Node"), "Volume"))
		if r, ok := c.Request.(*spec.NodeExpandVolumeRequest); ok && r.GetVolumePath() == r.GetStagingTargetPath() {
			name += "-staged"
		}
		names = append(names, name)
	}
	if v.c.collapse {
		names = slices.Compact(names)
	}
	return strings.Join(names, " ")
}

func (v *csiVolume) pod(suffix string) *v1.Pod {
	pod := joined.Pod(v.name + "-" + suffix)
	pod.Spec.NodeName, pod.Spec.AutomountServiceAccountToken = v.Name, new(false)
	pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: v.name}}}}
	if v.c.block {
		pod.Spec.Containers[0].VolumeDevices = []v1.VolumeDevice{{Name: "data", DevicePath: "/dev/data"}}
	} else {
		pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
	return pod
}

func (v *csiVolume) remove(pod *v1.Pod) {
	v.Delete(pod.Name)
	v.AwaitGone(pod.Name, pod.UID)
}

// abandon deletes a pod for which a call keeps failing.
func (v *csiVolume) abandon(method string) {
	v.driver.Fail(method, math.MaxInt, errors.New("injected fault"))
	pod := v.Create(v.pod("a"))
	v.Eventually("the call is retried", func(context.Context) (bool, error) { return len(v.driver.Calls(method)) > 1, nil })
	v.recordGauges()
	v.recordOperations()
	v.remove(pod)
}

// Patches of a claim, for the steps of an expansion.
const (
	resizeRequested = `{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}`
	resizeBegun     = `{"status":{"allocatedResources":{"storage":"2Gi"},"allocatedResourceStatuses":{"storage":"ControllerResizeInProgress"}}}`
	resizePending   = `{"status":{"allocatedResources":{"storage":"2Gi"},"allocatedResourceStatuses":{"storage":"NodeResizePending"}}}`
	resizeFinished  = `{"status":{"capacity":{"storage":"2Gi"},"allocatedResourceStatuses":null}}`
)

func (v *csiVolume) patchClaim(patch string, subresources ...string) {
	claims := v.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault)
	_, err := claims.Patch(v.t.Context(), v.name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, subresources...)
	testkit.Must(v.t, err)
}

// resize stands in for the driver's resizer.
func (v *csiVolume) resize(status string) {
	v.patchClaim(resizeRequested)
	_, err := v.Admin.CoreV1().PersistentVolumes().Patch(v.t.Context(), v.name, types.MergePatchType, []byte(`{"spec":{"capacity":{"storage":"2Gi"}}}`), metav1.PatchOptions{})
	testkit.Must(v.t, err)
	v.patchClaim(status, "status")
}

func (v *csiVolume) expandOnline(status string) {
	// The request precedes the pod, because Holdfast takes minutes to notice one that follows it.
	v.patchClaim(resizeRequested)
	v.patchClaim(resizeBegun, "status")
	pod := v.Run(v.pod("a"))
	v.resize(status)
	v.Eventually("the volume is expanded", func(context.Context) (bool, error) { return v.driver.Size(v.name) == 2<<30, nil })
	v.remove(pod)
}
