package provisioner

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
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

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A node is one provisioner with a class of tmpfs mounts. Its records are on the host's disk.
type node struct {
	b         *testing.B
	api       kubernetes.Interface
	name, dir string
	volumes   int
	cmd       *exec.Cmd
	changes   <-chan watch.Event   // of its PVs
	free      *v1.PersistentVolume // one of them
}

func newNode(b *testing.B, c *controlplane.Test, name string, volumes int) *node {
	n := &node{b: b, api: c.Admin(), name: name, dir: b.TempDir(), volumes: volumes}
	meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}
	_, err := n.api.CoreV1().Nodes().Create(b.Context(), &v1.Node{ObjectMeta: meta}, metav1.CreateOptions{})
	testkit.Must(b, err)
	_, err = n.api.StorageV1().StorageClasses().Create(b.Context(), &storagev1.StorageClass{ObjectMeta: meta, Provisioner: "kubernetes.io/no-provisioner"}, metav1.CreateOptions{})
	testkit.Must(b, err)
	w, err := n.api.CoreV1().PersistentVolumes().Watch(b.Context(), metav1.ListOptions{LabelSelector: "node=" + name})
	testkit.Must(b, err)
	b.Cleanup(w.Stop)
	n.changes = w.ResultChan()

	// Each provisioner has its own mount namespace into which only this directory propagates, so
	// that it does not see the mounts of later nodes.
	disktest.Tmpfs(b, n.dir)
	testkit.Must(b, syscall.Mount("", n.dir, "", syscall.MS_SHARED, ""))
	for i := range volumes {
		testkit.Must(b, disktest.MountTmpfs(filepath.Join(n.dir, fmt.Sprint("disk-", i))))
	}
	config := b.TempDir()
	testkit.Must(b, os.WriteFile(config+"/storageClassMap", fmt.Appendf(nil, "%s: {hostDir: %q, mountDir: %[2]q}", name, n.dir), 0o644))
	testkit.Must(b, os.WriteFile(config+"/labelsForPV", []byte("node: "+name), 0o644))
	n.cmd = exec.CommandContext(b.Context(), *program, "--kubeconfig", c.Kubeconfig(), "--config-dir", config,
		"--state-dir", b.TempDir(), "--listen-address=127.0.0.1:0", "--control-socket=")
	n.cmd.Env = append(os.Environ(), "MY_NODE_NAME="+name)
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	return n
}

// start returns the time from starting the provisioner until all PVs exist.
func (n *node) start() time.Duration {
	log, err := os.Create(n.b.TempDir() + "/log")
	testkit.Must(n.b, err)
	defer log.Close()
	n.cmd.Stderr = log
	start := time.Now()
	testkit.Must(n.b, n.cmd.Start())
	n.b.Cleanup(func() {
		_ = n.cmd.Wait() // it was killed
		if text, _ := os.ReadFile(log.Name()); n.b.Failed() {
			n.b.Logf("%s:\n%s", n.name, text[max(0, len(text)-2000):])
		}
	})
	for range n.volumes {
		n.free = n.await(watch.Added, func(*v1.PersistentVolume) bool { return true })
	}
	return time.Since(start)
}

func (n *node) await(change watch.EventType, match func(*v1.PersistentVolume) bool) *v1.PersistentVolume {
	n.b.Helper()
	for timeout := time.After(time.Minute); ; {
		select {
		case event := <-n.changes:
			pv, ok := event.Object.(*v1.PersistentVolume)
			if !ok {
				n.b.Fatalf("the watch ended: %v", event.Object)
			}
			if event.Type == change && match(pv) {
				return pv
			}
		case <-timeout:
			n.b.Fatalf("%s: the PV was not %s within a minute", n.name, change)
		}
	}
}

// mountAndUnmount returns how long a new mount takes to get its PV, and to lose it.
func (n *node) mountAndUnmount() (offer, withdrawal time.Duration) {
	// A consistent list may wait for a timer of the API server, which ticks every 100 ms. Without this pause,
	// each mount would have the same phase.
	time.Sleep(rand.N(100 * time.Millisecond))
	path, err := os.MkdirTemp(n.dir, "new-")
	testkit.Must(n.b, err)
	start := time.Now()
	testkit.Must(n.b, disktest.MountTmpfs(path))
	pv := n.await(watch.Added, func(pv *v1.PersistentVolume) bool { return localpv.Path(pv) == path })
	offer = time.Since(start)

	start = time.Now()
	testkit.Must(n.b, syscall.Unmount(path, syscall.MNT_DETACH))
	n.await(watch.Modified, func(now *v1.PersistentVolume) bool { return now.UID == pv.UID && now.DeletionTimestamp != nil })
	withdrawal = time.Since(start)

	testkit.Must(n.b, os.Remove(path))
	_, err = n.api.CoreV1().PersistentVolumes().Patch(n.b.Context(), pv.Name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	testkit.Must(n.b, err) // in place of the controller manager
	return offer, withdrawal
}

// turnaround returns how long an empty volume takes from its claim's deletion to being available.
func (n *node) turnaround() time.Duration {
	time.Sleep(500 * time.Millisecond) // the controller manager may make 20 requests a second
	old, claims := n.free, n.api.CoreV1().PersistentVolumeClaims("default")
	claim, err := claims.Create(n.b.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "claim-"},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: old.Name, StorageClassName: &n.name, AccessModes: old.Spec.AccessModes,
			Resources: v1.VolumeResourceRequirements{Requests: old.Spec.Capacity},
		},
	}, metav1.CreateOptions{})
	testkit.Must(n.b, err)
	n.await(watch.Modified, func(pv *v1.PersistentVolume) bool { return pv.UID == old.UID && pv.Status.Phase == v1.VolumeBound })

	start := time.Now()
	testkit.Must(n.b, claims.Delete(n.b.Context(), claim.Name, metav1.DeleteOptions{}))
	n.free = n.await(watch.Modified, func(pv *v1.PersistentVolume) bool {
		return pv.Name == old.Name && pv.UID != old.UID && pv.Status.Phase == v1.VolumeAvailable
	})
	return time.Since(start)
}

func (n *node) usage() procfs.Usage {
	usage, err := procfs.ReadUsage(n.cmd.Process.Pid)
	testkit.Must(n.b, err)
	return usage
}

// createForeignPVs creates copies of an existing PV for other nodes, ten for each.
func createForeignPVs(b *testing.B, c *controlplane.Test, count int) {
	pvs := c.Admin().CoreV1().PersistentVolumes()
	existing, err := pvs.List(b.Context(), metav1.ListOptions{Limit: 1})
	testkit.Must(b, err)
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() error {
			pv, host := existing.Items[0].DeepCopy(), fmt.Sprint("other-", i/10)
			pv.ObjectMeta = metav1.ObjectMeta{Name: fmt.Sprint("foreign-", i), Annotations: pv.Annotations}
			pv.Annotations[localpv.AnnProvisionedBy] = "local-volume-provisioner-" + host
			pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values = []string{host}
			_, err := pvs.Create(b.Context(), pv, metav1.CreateOptions{})
			return err
		})
	}
	testkit.Must(b, group.Wait())
}
