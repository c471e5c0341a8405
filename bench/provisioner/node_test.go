package provisioner

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// scanPeriod is the default time between two scans of upstream's provisioner.
const scanPeriod = 10 * time.Second

// A node is one provisioner with a class of tmpfs mounts. Holdfast's records are on the host's disk.
type node struct {
	b       *testing.B
	api     kubernetes.Interface
	name    string
	volumes int
	process *process
	changes <-chan watch.Event     // of its PVs
	pvs     []*v1.PersistentVolume // as they were created at the start

	// These are its results. Those that were not measured are zero.
	startup                          time.Duration
	offers, withdrawals, turnarounds podlife.Series
	release                          releaseCost
	idleCPU, churnCPU                time.Duration // per minute
	resident                         int64         // bytes
}

// A condition recognizes a change of a PV.
type condition func(watch.EventType, *v1.PersistentVolume) bool

// startNode starts a provisioner, and waits until all its PVs exist.
func (c *cluster) startNode(name string, volumes int, isUpstream bool) *node {
	return c.startNodeWith(c.Kubeconfig(), name, volumes, isUpstream)
}

func (c *cluster) startNodeWith(kubeconfig, name string, volumes int, isUpstream bool) *node {
	b := c.b
	n := &node{b: b, api: c.Admin(), name: name, volumes: volumes, process: c.newProcess(kubeconfig, name, isUpstream)}
	meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}
	_, err := n.api.CoreV1().Nodes().Create(b.Context(), &v1.Node{ObjectMeta: meta}, metav1.CreateOptions{})
	testkit.Must(b, err)
	_, err = n.api.StorageV1().StorageClasses().Create(b.Context(), &storagev1.StorageClass{ObjectMeta: meta, Provisioner: "kubernetes.io/no-provisioner"}, metav1.CreateOptions{})
	testkit.Must(b, err)
	w, err := n.api.CoreV1().PersistentVolumes().Watch(b.Context(), metav1.ListOptions{LabelSelector: "node=" + name})
	testkit.Must(b, err)
	b.Cleanup(w.Stop)
	n.changes = w.ResultChan()
	for i := range volumes {
		testkit.Must(b, disktest.MountTmpfs(filepath.Join(n.process.dir, fmt.Sprint("disk-", i))))
	}

	began := n.process.start(b)
	for range volumes {
		n.pvs = append(n.pvs, n.await(func(change watch.EventType, _ *v1.PersistentVolume) bool { return change == watch.Added }))
	}
	n.startup = time.Since(began)
	return n
}

func (n *node) await(done condition) *v1.PersistentVolume {
	n.b.Helper()
	for timeout := time.After(time.Minute); ; {
		select {
		case event := <-n.changes:
			if pv := n.pvOf(event); done(event.Type, pv) {
				return pv
			}
		case <-timeout:
			n.b.Fatalf("%s: the PV did not change within a minute", n.name)
		}
	}
}

func (n *node) pvOf(event watch.Event) *v1.PersistentVolume {
	pv, ok := event.Object.(*v1.PersistentVolume)
	if !ok {
		n.b.Fatalf("%s: the watch ended: %v", n.name, event.Object)
	}
	return pv
}

// timeAcrossPeriod begins count operations, spread evenly over a scan period, and returns how long each took. It does
// not wait for one before it begins the next: each would then begin just after a scan, which is upstream's worst case.
func (n *node) timeAcrossPeriod(count int, begin func(i int) condition) (took podlife.Series) {
	type operation struct {
		began time.Time
		done  condition
	}
	var pending []operation
	next := time.Tick(scanPeriod / time.Duration(count))
	timeout := time.After(scanPeriod + time.Minute)
	for begun := 0; len(took) < count; {
		select {
		case <-next:
			if begun < count {
				began := time.Now()
				pending = append(pending, operation{began, begin(begun)})
				begun++
			}
		case event := <-n.changes:
			pv := n.pvOf(event)
			if i := slices.IndexFunc(pending, func(op operation) bool { return op.done(event.Type, pv) }); i >= 0 {
				took = append(took, time.Since(pending[i].began))
				pending = slices.Delete(pending, i, i+1)
			}
		case <-timeout:
			n.b.Fatalf("%s: %d PVs did not change within a minute", n.name, len(pending))
		}
	}
	return took
}

// mount adds a volume at path. The condition recognizes its PV.
func (n *node) mount(path string) condition {
	testkit.Must(n.b, disktest.MountTmpfs(path))
	return func(change watch.EventType, pv *v1.PersistentVolume) bool {
		return change == watch.Added && localpv.Path(pv) == path
	}
}

// timeMounts measures how long a new mount takes to get its PV. It is for upstream, which withdraws no PV.
func (n *node) timeMounts() {
	const count = 10 // Upstream's client delays a longer burst of requests.
	n.offers = n.timeAcrossPeriod(count, func(i int) condition { return n.mount(filepath.Join(n.process.dir, fmt.Sprint("new-", i))) })
}

// timeMountsAndUnmounts measures how long a new mount takes to get its PV, and to lose it. The controller manager
// must be stopped.
func (n *node) timeMountsAndUnmounts(count int) {
	for i := range count {
		// A consistent list may wait for a timer of the API server, which ticks every 100 ms. Without this pause,
		// each mount would have the same phase.
		time.Sleep(rand.N(100 * time.Millisecond))
		path := filepath.Join(n.process.dir, fmt.Sprint("new-", i))
		start := time.Now()
		pv := n.await(n.mount(path))
		n.offers = append(n.offers, time.Since(start))

		start = time.Now()
		testkit.Must(n.b, syscall.Unmount(path, syscall.MNT_DETACH))
		n.await(func(_ watch.EventType, now *v1.PersistentVolume) bool {
			return now.UID == pv.UID && now.DeletionTimestamp != nil
		})
		n.withdrawals = append(n.withdrawals, time.Since(start))

		testkit.Must(n.b, os.Remove(path))
		_, err := n.api.CoreV1().PersistentVolumes().Patch(n.b.Context(), pv.Name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
		testkit.Must(n.b, err) // in place of the controller manager
	}
}

// timeTurnarounds measures how long an empty volume takes from its claim's deletion to being available.
func (n *node) timeTurnarounds(count int) {
	claims := n.api.CoreV1().PersistentVolumeClaims("default")
	for _, old := range n.pvs[:count] {
		_, err := claims.Create(n.b.Context(), &v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: old.Name},
			Spec: v1.PersistentVolumeClaimSpec{
				VolumeName: old.Name, StorageClassName: &n.name, AccessModes: old.Spec.AccessModes,
				Resources: v1.VolumeResourceRequirements{Requests: old.Spec.Capacity},
			},
		}, metav1.CreateOptions{})
		testkit.Must(n.b, err)
		n.await(func(_ watch.EventType, pv *v1.PersistentVolume) bool {
			return pv.UID == old.UID && pv.Status.Phase == v1.VolumeBound
		})
	}

	n.turnarounds = n.timeAcrossPeriod(count, func(i int) condition {
		old := n.pvs[i]
		testkit.Must(n.b, claims.Delete(n.b.Context(), old.Name, metav1.DeleteOptions{}))
		return func(_ watch.EventType, pv *v1.PersistentVolume) bool {
			return pv.Name == old.Name && pv.UID != old.UID && pv.Status.Phase == v1.VolumeAvailable
		}
	})
}

func (n *node) usage() procfs.Usage {
	usage, err := procfs.ReadUsage(n.process.cmd.Process.Pid)
	testkit.Must(n.b, err)
	return usage
}

// createForeignPVs creates copies of an existing PV for other nodes, ten for each, with the labels of their nodes.
func (c *cluster) createForeignPVs(count int) {
	b := c.b
	pvs := c.Admin().CoreV1().PersistentVolumes()
	existing, err := pvs.List(b.Context(), metav1.ListOptions{Limit: 1})
	testkit.Must(b, err)
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() error {
			pv, host := existing.Items[0].DeepCopy(), fmt.Sprint("other-", i/10)
			pv.ObjectMeta = metav1.ObjectMeta{Name: fmt.Sprint("foreign-", i), Labels: localpv.NodeLabels(host), Annotations: pv.Annotations}
			pv.Annotations[localpv.AnnProvisionedBy] = "local-volume-provisioner-" + host
			pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values = []string{host}
			_, err := pvs.Create(b.Context(), pv, metav1.CreateOptions{})
			return err
		})
	}
	testkit.Must(b, group.Wait())
}
