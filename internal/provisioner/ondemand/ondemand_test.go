//go:build full

package ondemand

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestCluster runs provisioners against the real API server, volume controller and
// scheduler, with no more permissions than the chart grants.
func TestCluster(t *testing.T) {
	testenv.Need(t, "controlplane")
	cp := controlplane.Start(t, controlplane.Config{})
	admin := cp.Admin()
	kubeconfig := install(t, cp)
	for name, test := range map[string]func(*fixture){
		"scheduling":     testScheduling,
		"no-capacity":    testNoCapacity,
		"shared":         testSharedDirectory,
		"two-claims":     testTwoClaims,
		"clone":          testClone,
		"withdrawal":     testWithdrawal,
		"expansion":      testExpansion,
		"deletion":       testDeletion,
		"retention":      testRetention,
		"crash":          testCrash,
		"lost-pv":        testLostPV,
		"unmounted-disk": testUnmountedDisk,
		"exported-pv":    testExportedPV,
		"moved-pool":     testMovedPool,
		"renamed-node":   testRenamedNode,
	} {
		t.Run(name, func(t *testing.T) {
			f := &fixture{
				Test: cp.In(t), t: t, class: name, admin: admin, kubeconfig: kubeconfig,
				claims: admin.CoreV1().PersistentVolumeClaims("default"), pvs: admin.CoreV1().PersistentVolumes(),
			}
			f.addClass()
			test(f)
		})
	}
}

func testScheduling(f *fixture) {
	ctx, pods := f.t.Context(), f.admin.CoreV1().Pods("default")
	small, large := f.agent("small", "10Mi"), f.agent("large", "100Mi")
	f.awaitCapacities("100Mi", "10Mi")
	consume := func(name string) {
		f.must(f.claims.Create(ctx, newClaim(name, f.class, "60Mi"), metav1.CreateOptions{}))
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
			Containers: []corev1.Container{{Name: "app", Image: "app"}},
			Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name},
			}}},
			Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}, // no kubelet keeps the nodes ready
		}}
		f.Eventually("the pod is admitted", func(ctx context.Context) (bool, error) {
			_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
			return err == nil, err
		})
	}
	awaitPod := func(name, want string) {
		f.Eventually("pod "+name+": "+want, func(ctx context.Context) (bool, error) {
			pod, err := pods.Get(ctx, name, metav1.GetOptions{})
			got := fmt.Sprint(pod.Spec.NodeName, pod.Status.Conditions)
			return strings.Contains(got, want), errors.Join(err, errors.New(got))
		})
	}
	consume("first")
	awaitPod("first", large.node)
	f.awaitCapacities("10Mi", "40Mi")
	consume("second")
	awaitPod("second", "did not have enough free storage")

	small.class.Capacity = new(resource.MustParse("61Mi"))
	small.SetClasses(map[string]dirpool.Class{f.class: small.class})
	awaitPod("second", small.node)
	large.SetClasses(nil)
	f.awaitCapacities("1Mi")
}

// The scheduler may assign more claims at once than fit.
func testNoCapacity(f *fixture) {
	a := f.agent("a", "10Mi")
	a.stop()
	names := []string{a.claim("one", "6Mi").Name, a.claim("two", "6Mi").Name}
	a.start()
	a.awaitEvent("ProvisioningFailed", "insufficient capacity for another 6Mi")
	f.Eventually("one is bound, one is back with the scheduler", func(ctx context.Context) (bool, error) {
		var bound, back bool
		for _, name := range names {
			claim, err := f.claims.Get(ctx, name, metav1.GetOptions{})
			if err != nil {
				return false, err
			}
			bound, back = bound || claim.Spec.VolumeName != "", back || claim.Annotations[helpers.AnnSelectedNode] == ""
		}
		return bound && back, nil
	})
}

// Each claim of the pod fits on the small node, but only the large one has capacity for both.
func testTwoClaims(f *fixture) {
	ctx, pods := f.t.Context(), f.admin.CoreV1().Pods("default")
	small := f.agent("small", "10Mi")
	f.awaitCapacities("10Mi")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: f.class}, Spec: corev1.PodSpec{
		Containers:  []corev1.Container{{Name: "app", Image: "app"}},
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
	}}
	for _, name := range []string{"left", "right"} {
		f.must(f.claims.Create(ctx, newClaim(name, f.class, "6Mi"), metav1.CreateOptions{}))
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name},
		}})
	}
	f.Eventually("the pod is admitted", func(ctx context.Context) (bool, error) {
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
		return err == nil, err
	})
	small.awaitEvent("ProvisioningFailed", "do not fit together")
	f.awaitCapacities("5Mi")
	large := f.agent("large", "12Mi")
	f.Eventually("the pod is on the large node", func(ctx context.Context) (bool, error) {
		pod, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
		return err == nil && pod.Spec.NodeName == large.node, err
	})
	small.awaitVolumes(0)
	large.awaitVolumes(2)
}

// The pod prefers another node than the source's, and has a further claim, which must follow the clone.
func testClone(f *fixture) {
	ctx, pods := f.t.Context(), f.admin.CoreV1().Pods("default")
	home, other := f.agent("home", "10Mi"), f.agent("other", "100Mi")
	source, _ := home.use("source")
	f.awaitCapacities("100Mi", "9Mi")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: f.class}, Spec: corev1.PodSpec{
		Containers:  []corev1.Container{{Name: "app", Image: "app"}},
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Affinity: &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
			Weight:     100,
			Preference: corev1.NodeSelectorTerm{MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{other.node}}}},
		}}}},
	}}
	clone, err := f.claims.Create(ctx, withSource(newClaim("clone-copy", f.class, "1Mi"), source.Name), metav1.CreateOptions{})
	f.must(nil, err)
	f.must(f.claims.Create(ctx, newClaim("clone-scratch", f.class, "1Mi"), metav1.CreateOptions{}))
	for _, name := range []string{"clone-scratch", clone.Name} {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name},
		}})
	}
	f.Eventually("the pod is admitted", func(ctx context.Context) (bool, error) {
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
		return err == nil, err
	})
	other.awaitEvent("ProvisioningFailed", "is on node "+home.node)
	f.Eventually("the pod is on the source's node", func(ctx context.Context) (bool, error) {
		pod, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
		return err == nil && pod.Spec.NodeName == home.node, err
	})
	f.must(os.Stat(filepath.Join(home.class.HostPath(dirName(clone)), "file")))
	other.awaitVolumes(0)
}

func testWithdrawal(f *fixture) {
	a := f.agent("a", "10Mi")
	f.awaitCapacities("10Mi")
	a.stop()
	f.awaitCapacities()

	a.cfg.PodName, a.cfg.PodUID = "provisioner", "1"
	switch owners := a.newCapacity(&corev1.Node{}, f.class, 0).OwnerReferences; {
	case len(owners) != 1:
		f.t.Errorf("got the owners %+v, want only the pod", owners)
	case owners[0].Kind != "Pod":
		f.t.Errorf("the owner's kind: got %q, want Pod", owners[0].Kind)
	case owners[0].UID != "1":
		f.t.Errorf("the owner's UID: got %q, want 1", owners[0].UID)
	}
}

// Classes on one directory have separate capacities, and an alias shares that of its class.
func testSharedDirectory(f *fixture) {
	a := f.agent("a", "10Mi")
	first := a.class
	first.Capacity, first.Aliases = new(resource.MustParse("5Mi")), []string{"shared-alias"}
	a.SetClasses(map[string]dirpool.Class{"a-first": first, f.class: a.class})
	own, file := a.use("own")
	aliased := *f
	aliased.class = "shared-alias"
	aliased.addClass()
	b := *a
	b.f = &aliased
	b.use("one")
	b.use("two")
	f.awaitCapacities("9Mi")
	aliased.awaitCapacities("3Mi")
	a.awaitState(file, lifecycle.StateBound)
	// A sync publishes its entries after the capacities.
	f.Eventually("three volumes and two pools are listed", func(context.Context) (bool, error) {
		if entries := a.Entries(); len(entries) != 5 {
			return false, fmt.Errorf("got %+v", entries)
		}
		return true, nil
	})
	f.release(own)
	f.awaitNoPV(own)
	a.awaitVolumes(2)
}

func testExpansion(f *fixture) {
	a := f.agent("a", "10Mi")
	claim, _ := a.use("data")
	request := func(size string) {
		patch := fmt.Appendf(nil, `{"spec":{"resources":{"requests":{"storage":%q}}}}`, size)
		f.must(f.claims.Patch(f.t.Context(), claim.Name, types.MergePatchType, patch, metav1.PatchOptions{}))
	}
	request("11Mi")
	a.awaitEvent("VolumeResizeFailed", "insufficient capacity")
	f.awaitClaim(claim, "rejected", func(c *corev1.PersistentVolumeClaim) bool {
		return slices.ContainsFunc(c.Status.Conditions, isResizeError) && c.Status.Capacity.Storage().String() == "1Mi"
	})
	request("7Mi")
	f.awaitClaim(claim, "expanded", func(c *corev1.PersistentVolumeClaim) bool {
		return !slices.ContainsFunc(c.Status.Conditions, isResizeError) && c.Status.Capacity.Storage().String() == "7Mi" &&
			c.Status.AllocatedResources.Storage().String() == "7Mi"
	})
	f.awaitPV(claim, "expanded", func(pv *corev1.PersistentVolume) bool { return pv.Spec.Capacity.Storage().String() == "7Mi" })
	f.awaitCapacities("3Mi")
}

func testDeletion(f *fixture) {
	a := f.agent("a", "10Mi")
	usual, _ := a.use("usual")
	reversed, _ := a.use("reversed")
	f.release(usual)
	f.awaitNoPV(usual)
	a.stop()
	f.must(nil, f.pvs.Delete(f.t.Context(), volumeName(reversed), metav1.DeleteOptions{}))
	f.release(reversed)
	a.start()
	f.awaitNoPV(reversed)
	a.awaitVolumes(0)
	f.awaitCapacities("10Mi")
}

func testRetention(f *fixture) {
	a, ctx := f.agent("a", "10Mi"), f.t.Context()
	claim, file := a.use("data")
	a.stop()
	f.release(claim)
	stale := f.awaitPV(claim, "released", reclaimable)
	f.patchPV(claim, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	if err := a.discard(ctx, &volume{name: stale.Name, dirName: dirName(claim), pv: stale, pool: &pool{Class: a.class}, dir: &dirpool.Volume{}}, nil); !errors.Is(err, errStale) {
		f.t.Errorf("a deletion decided before the policy was changed: %v, want errStale", err)
	}
	a.start()
	if err := a.Wipe(ctx, filepath.Dir(file)); err == nil {
		f.t.Error("a volume with a PersistentVolume was wiped")
	}
	f.must(nil, f.pvs.Delete(ctx, volumeName(claim), metav1.DeleteOptions{}))
	f.awaitNoPV(claim)
	a.awaitState(file, lifecycle.StateHeld)
	f.must(os.Stat(file))
	f.must(nil, a.Wipe(ctx, filepath.Dir(file)))
	a.awaitVolumes(0)
}

// Each volume is in the state that a crash between two steps leaves.
func testCrash(f *fixture) {
	a := f.agent("a", "10Mi")
	pool := a.class.Pool()
	halfDeleted, _ := a.use("half-deleted")
	a.stop()
	f.release(halfDeleted)
	halfMade, unpublished := a.claim("half-made", "1Mi"), a.claim("unpublished", "1Mi")
	for _, name := range []string{volumeName(halfMade), volumeName(unpublished), "pvc-whose-claim-is-gone"} {
		f.must(pool.Create(name, "default/data", mebibyte, dirpool.QuotaNever))
	}
	f.must(nil, pool.Discard(dirName(halfDeleted)))
	f.must(nil, pool.Discard(volumeName(halfMade)))
	a.start()
	f.awaitNoPV(halfDeleted)
	for _, claim := range []*corev1.PersistentVolumeClaim{halfMade, unpublished} {
		f.awaitPV(claim, "bound, with the policy of its class", func(pv *corev1.PersistentVolume) bool {
			return pv.Status.Phase == corev1.VolumeBound && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
		})
	}
	a.awaitVolumes(2)
}

func testLostPV(f *fixture) {
	claim, file := f.agent("a", "10Mi").use("data")
	f.must(nil, f.pvs.Delete(f.t.Context(), volumeName(claim), metav1.DeleteOptions{}))
	f.patchPV(claim, `{"metadata":{"finalizers":null}}`)
	f.awaitPV(claim, "back, and retained", func(pv *corev1.PersistentVolume) bool {
		return pv.Spec.ClaimRef.UID == claim.UID && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	})
	f.must(os.Stat(file))
}

func testRenamedNode(f *fixture) {
	a, ctx := f.agent("a", "10Mi"), f.t.Context()
	claim, file := a.use("data")
	a.stop()
	a.node = f.class + "-b"
	f.Node(a.node)
	a.start()
	f.must(nil, a.Takeover(ctx, a.class.HostDir)) // The agent has no state directory.
	a.awaitState(file, lifecycle.StateFailed)
	wantText(f.t, fmt.Sprint(a.Wipe(ctx, filepath.Dir(file))), volumeName(claim), "Renamed nodes")

	pv := f.awaitPV(claim, "bound", localpv.Bound)
	f.must(nil, f.pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{}))
	f.patchPV(claim, `{"metadata":{"finalizers":null}}`)
	f.awaitNoPV(claim)
	pv.UID, pv.ResourceVersion = "", ""
	pv.Labels[nodeLabel] = digest(a.node)
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values = []string{a.node}
	pv, err := f.pvs.Create(ctx, pv, metav1.CreateOptions{})
	f.must(nil, err)
	f.Eventually("the new PersistentVolume is on record", func(context.Context) (bool, error) {
		r, err := a.class.Pool().Record(dirName(claim))
		return r.PVUID == pv.UID, err
	})
	a.awaitState(file, lifecycle.StateBound)
	f.must(os.Stat(file))

	f.release(claim)
	a.awaitVolumes(0)
}

// The API loses a volume and its claim, as in a restore of etcd, and an export of the PV is applied.
func testExportedPV(f *fixture) {
	a, ctx := f.agent("a", "10Mi"), f.t.Context()
	claim, file := a.use("data")
	f.Eventually("the PersistentVolume is on record", func(context.Context) (bool, error) {
		r, err := a.class.Pool().Record(dirName(claim))
		return r.PVUID != "", err
	})
	a.stop()
	export := f.awaitPV(claim, "exported", func(*corev1.PersistentVolume) bool { return true })
	f.release(claim)
	f.awaitPV(claim, "released", reclaimable)
	f.must(nil, f.pvs.Delete(ctx, export.Name, metav1.DeleteOptions{}))
	f.patchPV(claim, `{"metadata":{"finalizers":null}}`)
	f.awaitNoPV(claim)
	export.UID, export.ResourceVersion = "", ""
	f.must(f.pvs.Create(ctx, export, metav1.CreateOptions{}))
	a.start()
	f.awaitPV(claim, "released and held", func(pv *corev1.PersistentVolume) bool {
		return reclaimable(pv) && pv.Annotations[localpv.AnnCondition] == lifecycle.ReasonStale
	})
	f.must(nil, f.pvs.Delete(ctx, export.Name, metav1.DeleteOptions{}))
	a.awaitState(file, lifecycle.StateHeld)

	namesake, _ := a.use("data") // another tenant's, for all that a cluster knows
	a.awaitVolumes(2)
	f.release(namesake)
	heir := newClaim("heir", f.class, "1Mi")
	heir.Annotations = map[string]string{helpers.AnnSelectedNode: a.node, lifecycle.AnnRecover: export.Name}
	heir, err := f.claims.Create(ctx, heir, metav1.CreateOptions{})
	f.must(nil, err)
	pv := f.awaitPV(heir, "bound", localpv.Bound)
	f.must(os.Stat(filepath.Join(pv.Spec.Local.Path, "file")))
}

func testMovedPool(f *fixture) {
	a := f.agent("a", "10Mi")
	claim, _ := a.use("data")
	f.patchPV(claim, `{"metadata":{"labels":{"mine":"yes"}}}`)
	a.stop()
	old := a.class
	a.class.HostDir += "-new"
	f.must(nil, a.cfg.Pools.Move(f.t.Context(), old.Pool(), a.class.Pool(), dirpool.QuotaAuto, func(string, *dirpool.Volume) {}))
	a.start()
	pv := f.awaitPV(claim, "bound at the new path", func(pv *corev1.PersistentVolume) bool {
		return localpv.Bound(pv) && pv.Spec.Local.Path == a.class.HostPath(dirName(claim))
	})
	if pv.Labels["mine"] != "yes" || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		f.t.Errorf("got %+v, want the label and the policy of the old PersistentVolume", pv)
	}
	f.must(os.Stat(filepath.Join(pv.Spec.Local.Path, "file")))
	f.awaitClaim(claim, "bound", func(c *corev1.PersistentVolumeClaim) bool { return c.Status.Phase == corev1.ClaimBound })
	f.release(claim)
	f.awaitNoPV(claim)
	a.awaitVolumes(0)
}

func testUnmountedDisk(f *fixture) {
	a := f.agent("a", "10Mi")
	claim, file := a.use("data")
	a.stop()
	f.must(nil, os.Rename(a.class.HostDir, a.class.HostDir+".away"))
	f.release(claim)
	a.start()
	a.awaitState(file, lifecycle.StateVanished)
	f.awaitCapacities("0")
	a.claim("next", "1Mi")
	a.awaitEvent("ProvisioningFailed", "mount its disk")
	f.awaitPV(claim, "still there", reclaimable)
	if _, err := os.Stat(a.class.HostDir); !errors.Is(err, fs.ErrNotExist) {
		f.t.Errorf("the mount point of the missing disk was created: %v", err)
	}
	f.must(nil, os.Rename(a.class.HostDir+".away", a.class.HostDir))
	f.awaitNoPV(claim)
	a.awaitVolumes(0)
}

// install creates the objects that the chart does, and returns the provisioners' kubeconfig.
func install(t *testing.T, cp *controlplane.Test) string {
	f, admin := fixture{t: t}, cp.Admin()
	rule := func(group, resource, verbs string) rbacv1.PolicyRule {
		return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{resource}, Verbs: strings.Fields(verbs)}
	}
	meta := metav1.ObjectMeta{Name: dirpool.Provisioner}
	f.must(admin.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{
		rule("", "nodes", "get"),
		rule("", "pods", "list"),
		rule("", "persistentvolumes", "get list watch create patch delete"),
		rule("", "persistentvolumeclaims", "list watch patch"),
		rule("", "persistentvolumeclaims/status", "update"),
		rule(storagev1.GroupName, "storageclasses", "get"),
		rule(storagev1.GroupName, "csistoragecapacities", "list create update delete"),
	}}, metav1.CreateOptions{}))
	f.must(admin.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: meta.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: meta.Name}},
	}, metav1.CreateOptions{}))
	f.must(admin.StorageV1().CSIDrivers().Create(t.Context(), &storagev1.CSIDriver{
		ObjectMeta: meta, Spec: storagev1.CSIDriverSpec{AttachRequired: new(false), StorageCapacity: new(true)},
	}, metav1.CreateOptions{}))
	kubeconfig, err := cp.Client("provisioner", meta.Name)
	f.must(nil, err)
	return kubeconfig
}

// A fixture is one subtest's share of the control plane: a class, and nodes and claims
// whose names begin with it.
type fixture struct {
	*controlplane.Test
	t                 *testing.T
	class, kubeconfig string
	admin             kubernetes.Interface
	claims            typedcorev1.PersistentVolumeClaimInterface
	pvs               typedcorev1.PersistentVolumeInterface
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) addClass() {
	f.t.Helper()
	f.must(f.admin.StorageV1().StorageClasses().Create(f.t.Context(), &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: f.class}, Provisioner: dirpool.Provisioner,
		VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer), AllowVolumeExpansion: new(true),
	}, metav1.CreateOptions{}))
}

func (f *fixture) release(claim *corev1.PersistentVolumeClaim) {
	f.t.Helper()
	f.must(nil, f.claims.Delete(f.t.Context(), claim.Name, metav1.DeleteOptions{}))
}

func (f *fixture) patchPV(claim *corev1.PersistentVolumeClaim, patch string) {
	f.t.Helper()
	f.must(f.pvs.Patch(f.t.Context(), volumeName(claim), types.MergePatchType, []byte(patch), metav1.PatchOptions{}))
}

func (f *fixture) awaitClaim(claim *corev1.PersistentVolumeClaim, what string, ok func(*corev1.PersistentVolumeClaim) bool) {
	f.t.Helper()
	f.Eventually("claim "+claim.Name+" is "+what, func(ctx context.Context) (bool, error) {
		claim, err := f.claims.Get(ctx, claim.Name, metav1.GetOptions{})
		return err == nil && ok(claim), err
	})
}

func (f *fixture) awaitPV(claim *corev1.PersistentVolumeClaim, what string, ok func(*corev1.PersistentVolume) bool) (pv *corev1.PersistentVolume) {
	f.t.Helper()
	f.Eventually("the volume of "+claim.Name+" is "+what, func(ctx context.Context) (_ bool, err error) {
		pv, err = f.pvs.Get(ctx, volumeName(claim), metav1.GetOptions{})
		return err == nil && ok(pv), err
	})
	return pv
}

func (f *fixture) awaitNoPV(claim *corev1.PersistentVolumeClaim) {
	f.t.Helper()
	f.Eventually("the volume of "+claim.Name+" is gone", func(ctx context.Context) (bool, error) {
		_, err := f.pvs.Get(ctx, volumeName(claim), metav1.GetOptions{})
		return apierrors.IsNotFound(err), err
	})
}

// awaitCapacities waits for the capacities that the nodes publish for the class, sorted as text.
func (f *fixture) awaitCapacities(want ...string) {
	f.t.Helper()
	f.Eventually(fmt.Sprint("the capacities are ", want), func(ctx context.Context) (bool, error) {
		list, err := f.admin.StorageV1().CSIStorageCapacities("default").List(ctx, metav1.ListOptions{})
		var got []string
		for _, c := range list.Items {
			if c.StorageClassName == f.class {
				got = append(got, c.Capacity.String())
			}
		}
		slices.Sort(got)
		return slices.Equal(got, want), errors.Join(err, fmt.Errorf("got %q", got))
	})
}

// An agent is the provisioner of one node.
type agent struct {
	*Provisioner
	f      *fixture
	node   string
	class  dirpool.Class
	events *record.FakeRecorder
	stop   func()
}

// agent adds a node, whose hostname is not its name, and starts its provisioner.
func (f *fixture) agent(name, capacity string) *agent {
	a := &agent{
		f: f, node: f.class + "-" + name, events: record.NewFakeRecorder(1000),
		class: dirpool.Class{HostDir: filepath.Join(f.t.TempDir(), "pool"), Capacity: new(resource.MustParse(capacity))},
	}
	f.Node(a.node)
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%q}}}`, corev1.LabelHostname, "host-"+a.node)
	f.must(f.admin.CoreV1().Nodes().Patch(f.t.Context(), a.node, types.MergePatchType, patch, metav1.PatchOptions{}))
	a.start()
	return a
}

func (a *agent) start() {
	p, err := New(Config{
		Client: a.f.Clientset(a.f.kubeconfig), NodeName: a.node, Namespace: "default",
		Clone: copyFiles, Events: a.events, Log: slog.New(slog.NewTextHandler(a.f.t.Output(), nil)),
	})
	a.f.must(nil, err)
	p.SetClasses(map[string]dirpool.Class{a.f.class: a.class})
	a.Provisioner, a.stop = p, testkit.Run(a.f.t, p.Run)
}

// claim creates a claim that the scheduler has assigned to the agent's node.
func (a *agent) claim(name, size string) *corev1.PersistentVolumeClaim {
	claim := newClaim(a.f.class+"-"+name, a.f.class, size)
	claim.Annotations = map[string]string{helpers.AnnSelectedNode: a.node, helpers.AnnStorageProvisioner: dirpool.Provisioner}
	claim, err := a.f.claims.Create(a.f.t.Context(), claim, metav1.CreateOptions{})
	a.f.must(nil, err)
	return claim
}

// use returns a bound claim of 1 MiB, and a file in its volume.
func (a *agent) use(name string) (claim *corev1.PersistentVolumeClaim, file string) {
	claim = a.claim(name, "1Mi")
	a.f.awaitClaim(claim, "bound", func(c *corev1.PersistentVolumeClaim) bool { return c.Status.Phase == corev1.ClaimBound })
	file = filepath.Join(a.class.HostPath(dirName(claim)), "file")
	a.f.must(nil, os.WriteFile(file, []byte("data"), 0o600))
	return claim, file
}

func (a *agent) awaitEvent(reason, text string) {
	a.f.t.Helper()
	a.f.Eventually("an event "+reason+" says "+text, func(ctx context.Context) (bool, error) {
		select {
		case event := <-a.events.Events:
			return strings.Contains(event, reason) && strings.Contains(event, text), nil
		case <-ctx.Done():
			return false, ctx.Err()
		}
	})
}

func (a *agent) awaitState(file string, want lifecycle.State) {
	a.f.t.Helper()
	a.f.Eventually("the volume is "+string(want), func(context.Context) (bool, error) {
		got := a.Entries()
		return slices.ContainsFunc(got, func(s lifecycle.Status) bool { return s.Path == filepath.Dir(file) && s.State == want }), fmt.Errorf("got %+v", got)
	})
}

// awaitVolumes waits until the pool has want volumes and nothing left to purge.
func (a *agent) awaitVolumes(want int) {
	a.f.t.Helper()
	a.f.Eventually(fmt.Sprintf("the pool has %d volumes", want), func(context.Context) (bool, error) {
		got, err := a.class.Pool().Read()
		return err == nil && len(got.Volumes) == want && len(got.Purging) == 0, errors.Join(err, fmt.Errorf("got %+v", got))
	})
}
