package volumemanager_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/mount-utils"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/objects"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumemanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// node is a Manager on the real host, with a fake API server.
type node struct {
	*volumemanager.Manager
	t    *testing.T
	dir  string
	api  *fake.Clientset
	stop func()
}

func newNode(t *testing.T) *node {
	testenv.Need(t, "root")
	return newNodeIn(t, t.TempDir())
}

// newNodeIn returns a node in an existing directory. Its mounts are removed when the test ends.
func newNodeIn(t *testing.T, dir string) *node {
	n := &node{t: t, dir: dir, api: fake.NewClientset()}
	t.Cleanup(func() {
		for _, point := range n.mounts() {
			_ = unix.Unmount(point, unix.MNT_DETACH)
		}
	})
	n.start()
	t.Cleanup(func() { n.stop() })
	return n
}

func (n *node) start() {
	log := slog.New(slog.DiscardHandler)
	store := objects.New(objects.Config{Client: kubeapitest.Client(n.api), Log: log})
	host := volumeplugin.New(volumeplugin.Config{Dir: n.dir, Log: log})
	n.Manager = volumemanager.New(volumemanager.Config{Log: log, Mounts: host, SubPaths: host, Dirs: host, Cache: store, Objects: store})
	store.Subscribe(n.Trigger)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 2)
	go func() { done <- store.Run(ctx) }()
	go func() { done <- n.Run(ctx) }()
	n.stop = func() {
		n.stop = func() {}
		cancel()
		for range 2 {
			if err := <-done; err != nil {
				n.t.Error(err)
			}
		}
	}
}

// mounts returns the mount points below the node's directory, newest first.
func (n *node) mounts() []string {
	n.t.Helper()
	infos, err := mount.ParseMountInfo("/proc/self/mountinfo")
	if err != nil {
		n.t.Fatal(err)
	}
	var points []string
	for _, info := range infos {
		if strings.HasPrefix(info.MountPoint, n.dir+"/") {
			points = append([]string{info.MountPoint}, points...)
		}
	}
	return points
}

// putClaim creates a claim bound to a local PersistentVolume of the same name.
func (n *node) putClaim(name, path string) {
	n.t.Helper()
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), ResourceVersion: "1"},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: name}, Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("pv-" + name), ResourceVersion: "1"}}
	pv.Spec.Local, pv.Spec.ClaimRef = &v1.LocalVolumeSource{Path: path}, &v1.ObjectReference{Namespace: "ns", Name: name, UID: claim.UID}
	if _, err := n.api.CoreV1().PersistentVolumes().Create(n.t.Context(), pv, metav1.CreateOptions{}); err != nil {
		n.t.Fatal(err)
	}
	if _, err := n.api.CoreV1().PersistentVolumeClaims("ns").Create(n.t.Context(), claim, metav1.CreateOptions{}); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) unmount(uid types.UID) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	if err := n.Unmount(ctx, uid); err != nil {
		n.t.Fatal(err)
	}
}

// sweep removes all orphaned pods and waits for that to finish.
func (n *node) sweep() {
	n.t.Helper()
	n.until("every pod's directory is gone", func() error {
		if err := n.Sweep(n.t.Context(), func(types.UID) bool { return false }); err != nil {
			return err
		}
		left, err := os.ReadDir(filepath.Join(n.dir, "pods"))
		if len(left) > 0 {
			err = fmt.Errorf("left: %v", left)
		}
		return err
	})
	if left := n.mounts(); len(left) != 0 {
		n.t.Errorf("left mounted: %v", left)
	}
}

// until waits until check returns nil. A failure includes the Manager's problems.
func (n *node) until(what string, check func() error) {
	n.t.Helper()
	if err := testkit.Poll(testkit.Timeout, check); err != nil {
		n.t.Fatalf("timed out waiting until %s: %v; problems: %v", what, err, n.Problems())
	}
}

func (n *node) mount(pod *v1.Pod) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 2*time.Minute)
	defer cancel()
	if err := n.WaitForMount(ctx, pod); err != nil {
		n.t.Fatal(err)
	}
}

// cannotMount waits until an attempt to mount a pod's volumes has failed with want.
func (n *node) cannotMount(pod *v1.Pod, want error) {
	n.t.Helper()
	n.until("a new pod says: "+want.Error(), func() error {
		ctx, cancel := context.WithTimeout(n.t.Context(), time.Second)
		defer cancel()
		err := n.WaitForMount(ctx, pod)
		if err == nil {
			n.t.Fatalf("pod %s has its volumes, want %v", pod.Name, want)
		}
		if errors.Is(err, want) {
			return nil
		}
		return err
	})
}

func (n *node) put(name, value string) {
	n.t.Helper()
	cm := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), ResourceVersion: value}, Data: map[string]string{"key": value}}
	secret := &v1.Secret{ObjectMeta: cm.ObjectMeta, Data: map[string][]byte{"key": []byte(value)}}
	if _, err := n.api.CoreV1().ConfigMaps("ns").Update(n.t.Context(), cm, metav1.UpdateOptions{}); err != nil {
		if _, err := n.api.CoreV1().ConfigMaps("ns").Create(n.t.Context(), cm, metav1.CreateOptions{}); err != nil {
			n.t.Fatal(err)
		}
	}
	if _, err := n.api.CoreV1().Secrets("ns").Update(n.t.Context(), secret, metav1.UpdateOptions{}); err != nil {
		if _, err := n.api.CoreV1().Secrets("ns").Create(n.t.Context(), secret, metav1.CreateOptions{}); err != nil {
			n.t.Fatal(err)
		}
	}
}

// wantFile waits until a file contains want.
func (n *node) wantFile(path, want string) {
	n.t.Helper()
	testkit.Eventually(n.t, path, func() error {
		data, err := os.ReadFile(path)
		if string(data) != want {
			return errors.Join(fmt.Errorf("got %q, want %q", data, want), err)
		}
		return nil
	})
}

// addVolumes adds volumes to a pod, each with a container that mounts it.
func addVolumes(pod *v1.Pod, volumes ...v1.Volume) *v1.Pod {
	for _, v := range volumes {
		pod.Spec.Volumes = append(pod.Spec.Volumes, v)
		pod.Spec.Containers = append(pod.Spec.Containers, v1.Container{Name: v.Name, VolumeMounts: []v1.VolumeMount{{Name: v.Name, MountPath: "/v"}}})
	}
	return pod
}

// claimed returns a pod with one volume from a claim.
func claimed(uid types.UID, claim string) *v1.Pod {
	source := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	return addVolumes(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: string(uid), UID: uid}}, v1.Volume{Name: "data", VolumeSource: source})
}

// fourVolumes returns a pod with one volume of each common kind.
func fourVolumes(uid types.UID) *v1.Pod {
	object := v1.LocalObjectReference{Name: "settings"}
	return addVolumes(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: string(uid), UID: uid}}, []v1.Volume{
		{Name: "disk", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}},
		{Name: "memory", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{Medium: v1.StorageMediumMemory}}},
		{Name: "config", VolumeSource: v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: object}}},
		{Name: "secret", VolumeSource: v1.VolumeSource{Secret: &v1.SecretVolumeSource{SecretName: "settings"}}},
	}...)
}

func TestLostMountsAreRestored(t *testing.T) {
	n := newNode(t)
	source := t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "table"), []byte("rows"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.putClaim("data", source)
	n.put("settings", "1")
	pod := addVolumes(fourVolumes("a"), claimed("a", "data").Spec.Volumes...)
	n.mount(pod)
	loseMounts := func() {
		t.Helper()
		points := n.mounts()
		if len(points) != 3 {
			t.Fatalf("mounts: %v, want those of memory, secret and data", points)
		}
		for _, point := range points {
			if err := unix.Unmount(point, unix.MNT_DETACH); err != nil {
				t.Fatal(err)
			}
		}
	}

	loseMounts()
	n.mount(pod)
	for volume, file := range map[string]string{"data": "table", "secret": "key"} {
		if _, err := os.Stat(filepath.Join(n.Paths("a")[volume], file)); err != nil {
			t.Errorf("the next container lacks its data: %v", err)
		}
	}

	// A mount that was only found after a restart is checked too. Without its claim, the pod must wait.
	n.stop()
	if err := n.api.CoreV1().PersistentVolumeClaims("ns").Delete(t.Context(), "data", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	n.start()
	n.mount(pod)
	loseMounts()
	n.cannotMount(pod, podvolumes.ErrWaiting)
}

func TestLostDeviceMountsAreRestored(t *testing.T) {
	device := disktest.Loop(t, 16<<20)
	n := newNode(t)
	n.putClaim("data", device.Path)
	pod := claimed("a", "data")
	n.mount(pod)
	table := filepath.Join(n.Paths("a")["data"], "table")
	if err := os.WriteFile(table, []byte("rows"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, point := range n.mounts() { // the pod's mount and the global mount
		disktest.Unmount(t, point)
	}
	n.mount(pod)
	n.wantFile(table, "rows")
	n.unmount("a")
}

func TestRealHost(t *testing.T) {
	n := newNode(t)
	n.put("settings", "1")
	pod := fourVolumes("a")
	n.mount(pod)
	paths := n.Paths("a")
	n.wantFile(filepath.Join(paths["config"], "key"), "1")
	n.wantFile(filepath.Join(paths["secret"], "key"), "1")
	for _, volume := range []string{"disk", "memory"} {
		if err := os.WriteFile(filepath.Join(paths[volume], "mine"), []byte(volume), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	part, err := n.SubPath(t.Context(), podvolumes.SubPath{PodUID: "a", Container: "app", Volume: "disk", Path: "mine"})
	if err != nil {
		t.Fatal(err)
	}
	before := n.mounts()
	if len(before) != 3 { // memory, secret and the subPath
		t.Fatalf("mounts: %v", before)
	}

	// During a restart, the objects change and a pod terminates.
	n.stop()
	n.put("settings", "2")
	orphan := filepath.Join(n.dir, "pods/orphan/volumes/kubernetes.io~secret/s")
	if err := os.MkdirAll(orphan, 0o750); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", orphan, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	n.start()
	n.mount(pod)
	n.wantFile(filepath.Join(paths["secret"], "key"), "2")
	n.wantFile(filepath.Join(paths["disk"], "mine"), "disk")
	n.wantFile(filepath.Join(paths["memory"], "mine"), "memory")
	n.wantFile(part, "disk")
	if err := n.Sweep(t.Context(), func(uid types.UID) bool { return uid == "a" }); err != nil {
		t.Fatal(err)
	}
	if err := n.Unmount(t.Context(), "orphan"); err != nil { // waits for the sweep
		t.Fatal(err)
	}
	if after := n.mounts(); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("mounts: %v, were %v", after, before)
	}
	if err := n.Unmount(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if left := n.mounts(); len(left) != 0 {
		t.Errorf("left mounted: %v", left)
	}
	if left, err := os.ReadDir(filepath.Join(n.dir, "pods/a/volumes/kubernetes.io~secret")); err != nil || len(left) != 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestUpdateOnRealHost(t *testing.T) {
	n := newNode(t)
	n.put("settings", "0")
	pod := fourVolumes("a")
	n.mount(pod)
	for _, value := range []string{"1", "2", "3"} {
		n.put("settings", value)
		n.wantFile(filepath.Join(n.Paths("a")["config"], "key"), value)
		n.wantFile(filepath.Join(n.Paths("a")["secret"], "key"), value)
	}
	if err := n.Unmount(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
}

// BenchmarkMount mounts and unmounts a full node: 110 pods with 4 volumes each.
func BenchmarkMount(b *testing.B) {
	testenv.Need(b, "root")
	dir := b.TempDir()
	api := fake.NewClientset()
	log := slog.New(slog.DiscardHandler)
	meta := metav1.ObjectMeta{Namespace: "ns", Name: "settings", UID: "1", ResourceVersion: "1"}
	if _, err := api.CoreV1().ConfigMaps("ns").Create(b.Context(), &v1.ConfigMap{ObjectMeta: meta, Data: map[string]string{"key": "1"}}, metav1.CreateOptions{}); err != nil {
		b.Fatal(err)
	}
	if _, err := api.CoreV1().Secrets("ns").Create(b.Context(), &v1.Secret{ObjectMeta: meta, Data: map[string][]byte{"key": {1}}}, metav1.CreateOptions{}); err != nil {
		b.Fatal(err)
	}
	store := objects.New(objects.Config{Client: kubeapitest.Client(api), Log: log})
	host := volumeplugin.New(volumeplugin.Config{Dir: dir, Log: log})
	m := volumemanager.New(volumemanager.Config{Log: log, Mounts: host, SubPaths: host, Dirs: host, Cache: store, Objects: store})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 2)
	go func() { done <- store.Run(ctx) }()
	go func() { done <- m.Run(ctx) }()
	each := func(do func(uid types.UID) error) {
		errs := make(chan error)
		for i := range 110 {
			go func() { errs <- do(types.UID(fmt.Sprint("pod-", i))) }()
		}
		for range 110 {
			if err := <-errs; err != nil {
				b.Error(err)
			}
		}
	}
	for b.Loop() {
		each(func(uid types.UID) error { return m.WaitForMount(ctx, fourVolumes(uid)) })
		each(func(uid types.UID) error { return m.Unmount(ctx, uid) })
	}
	cancel()
	for range 2 {
		if err := <-done; err != nil {
			b.Error(err)
		}
	}
}
