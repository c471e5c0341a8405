// Package backuphost provides a node for the tests of backups and restores, in the test's own process. Its store,
// its volumes and restic are real. Its agent is simulated (agent.go), so it needs no container runtime.
//
// Each volume has a file with a short text, its note, by which a test tells the versions of the data apart.
package backuphost

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Main must be the TestMain of a package that uses a Host. It gives the process a /run of its own, so that
// neither a test nor a node of the host can touch the other's run directory.
func Main(m *testing.M) {
	disktest.Isolate()
	if testenv.Has("root") && os.Getenv("HOLDFAST_LAYER") != "unit" {
		if err := disktest.MountTmpfs("/run"); err != nil {
			panic(err)
		}
	}
	m.Run()
}

// A Host has one node, and a repository for its backups. Errors fail its test. Only the test's goroutine may
// call its methods.
type Host struct {
	*instance.Instance
	T *testing.T
	// Disk is a filesystem of the test's own, with the node's root directory. Host directories belong there too,
	// because a restore moves their former data to the top of their filesystem.
	Disk string
	// BackupDisk is another filesystem, of 64 MiB, with the repository.
	BackupDisk string
	// Settings are those that Configure has saved.
	Settings nodeconfig.Config

	agent *agent
	stop  func() // nil while the node is stopped
}

// New returns a host whose node is running, and has no claims.
func New(t *testing.T) *Host {
	t.Helper()
	testenv.Need(t, "root", "runtime")
	wrapPrograms(t)
	dir := fspath.Real(t.TempDir())
	h := &Host{T: t, Disk: dir + "/disk", BackupDisk: dir + "/backups"}
	disktest.Tmpfs(t, h.Disk)
	h.ResizeDisk(h.Disk, 4<<30)
	disktest.Tmpfs(t, h.BackupDisk)

	root := h.Disk + "/node"
	var id [3]byte
	_, _ = rand.Read(id[:]) // It never fails.
	testkit.WriteFile(t, root+"/instance.json", fmt.Sprintf(`{"version": 1, "id": "%x", "subnet": "10.99.0.0/24"}`, id))
	testkit.WriteFile(t, root+"/manifests/web.yaml", "kind: Pod")
	testkit.WriteFile(t, root+"/state/applied.json", "{}")
	var err error
	h.Instance, err = instance.Open(root)
	testkit.Must(t, err)

	// With an external runtime, a backup does not look for images; see LoadImages.
	h.Settings = nodeconfig.Config{RootDir: h.Root, NodeName: "edge-1", ContainerRuntimeEndpoint: "unix://" + h.Run("absent.sock")}
	h.createRepository(dir + "/restic")
	h.agent = &agent{intercept: func(string) error { return nil }}
	h.Start()
	t.Cleanup(h.Stop)
	h.SetStoreUID("store")
	return h
}

// Configure changes and saves the node's settings.
func (h *Host) Configure(change func(*nodeconfig.Config)) {
	h.T.Helper()
	change(&h.Settings)
	cfg, err := h.Settings.Complete()
	testkit.Must(h.T, err)
	testkit.Must(h.T, nodeconfig.Save(h.Instance, cfg))
}

// SetStoreUID makes the store of the running node count as another store.
func (h *Host) SetStoreUID(uid types.UID) {
	h.T.Helper()
	namespace := corev1.Namespace{TypeMeta: coreType("Namespace"), ObjectMeta: metav1.ObjectMeta{Name: "kube-system", UID: uid}}
	testkit.Must(h.T, put(h.T.Context(), h.agent.store, "namespaces/kube-system", namespace))
}

// Put writes an object to the store of the running node. key is RESOURCE/NAME, or RESOURCE/NAMESPACE/NAME.
func (h *Host) Put(key string, object any) {
	h.T.Helper()
	testkit.Must(h.T, put(h.T.Context(), h.agent.store, key, object))
}

func coreType(kind string) metav1.TypeMeta { return metav1.TypeMeta{APIVersion: "v1", Kind: kind} }

func put(ctx context.Context, store *etcdstore.Store, key string, object any) error {
	data, err := json.Marshal(object)
	if err != nil {
		return err
	}
	_, err = store.Client().Put(ctx, etcdstore.KeyPrefix+"/"+key, string(data))
	return err
}

// claimSize is the request of every claim, in bytes.
const claimSize = 8 << 20

// newClaim returns the claim NAMESPACE/NAME, and the PersistentVolume at path that it is bound to.
func newClaim(key, path string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	namespace, name, _ := strings.Cut(key, "/")
	size := corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(claimSize, resource.BinarySI)}
	claim := &corev1.PersistentVolumeClaim{
		TypeMeta:   coreType("PersistentVolumeClaim"),
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: dirpool.Prefix + name, Resources: corev1.VolumeResourceRequirements{Requests: size}},
	}
	pv := &corev1.PersistentVolume{
		TypeMeta:   coreType("PersistentVolume"),
		ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName, UID: types.UID("pv-" + name)},
		Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeSource:        corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}},
			Capacity:                      size,
			ClaimRef:                      &corev1.ObjectReference{Namespace: namespace, Name: name, UID: claim.UID},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
		},
		Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeBound},
	}
	return claim, pv
}

func putClaim(ctx context.Context, store *etcdstore.Store, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) error {
	if err := put(ctx, store, "persistentvolumes/"+pv.Name, pv); err != nil {
		return err
	}
	return put(ctx, store, "persistentvolumeclaims/"+claim.Namespace+"/"+claim.Name, claim)
}

func (h *Host) pool() dirpool.Pool { return dirpool.Pool(h.VolumesDir()) }

func volumeName(claim string) string {
	namespace, name, _ := strings.Cut(claim, "/")
	return dirpool.DirName(dirpool.Prefix+name, namespace, name)
}

// provision creates a claim with an empty directory volume.
func (h *Host) provision(ctx context.Context, key string) (*corev1.PersistentVolumeClaim, error) {
	claim, pv := newClaim(key, h.Dir(key))
	record := dirpool.Record{Version: 1, Claim: key, ClaimUID: claim.UID, PVUID: pv.UID, Bytes: claimSize}
	if err := (nodeconfig.Config{}).PoolNode(h.Instance).Register(h.pool()); err != nil {
		return nil, err
	}
	if err := h.pool().Import(ctx, volumeName(key), record, dirpool.QuotaNever, func(string) error { return nil }); err != nil {
		return nil, err
	}
	return claim, putClaim(ctx, h.agent.store, claim, pv)
}

// AddClaim gives the running node the claim NAMESPACE/NAME, with a directory volume.
func (h *Host) AddClaim(claim, note string) {
	h.T.Helper()
	_, err := h.provision(h.T.Context(), claim)
	testkit.Must(h.T, err)
	h.WriteNote(note, claim)
}

// AddRawClaim gives the running node a claim with a blank raw device, and returns the path of the device.
func (h *Host) AddRawClaim(key string) string {
	h.T.Helper()
	device := testenv.LoopDevice(h.T, claimSize)
	claim, pv := newClaim(key, device)
	claim.Spec.VolumeMode = new(corev1.PersistentVolumeBlock)
	pv.Spec.VolumeMode = claim.Spec.VolumeMode
	testkit.Must(h.T, putClaim(h.T.Context(), h.agent.store, claim, pv))
	return device
}

// AddHostDirectory creates a directory on Disk, adds it to backups.hostPaths, and returns its path.
func (h *Host) AddHostDirectory(name, note string) string {
	h.T.Helper()
	dir := filepath.Join(h.Disk, name)
	h.WriteNote(note, dir)
	h.Configure(func(c *nodeconfig.Config) { c.Backups.HostPaths = append(c.Backups.HostPaths, dir) })
	return dir
}

// AddWorkload gives the running node a Deployment in namespace web that can write to a directory as its volume v.
// mode is the value of that volume's annotation, or "".
func (h *Host) AddWorkload(name, dir, mode string) {
	h.T.Helper()
	h.Put("deployments/web/"+name, json.RawMessage(fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment",
		"metadata": {"namespace": "web", "name": %q}, "spec": {"template": {"metadata": {"annotations": {"backup.holdfast.dev/v": %q}},
		"spec": {"volumes": [{"name": "v", "hostPath": {"path": %q}}], "containers": [{"volumeMounts": [{"name": "v"}]}]}}}}`, name, mode, dir)))
}

// AddCSIClaim gives the running node a claim that a CSI driver provides. mode is the value of its annotation for backups.
func (h *Host) AddCSIClaim(key, mode string) {
	h.T.Helper()
	claim, pv := newClaim(key, "")
	claim.Annotations = map[string]string{wellknown.Backup: mode}
	pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "example.com"}}
	testkit.Must(h.T, putClaim(h.T.Context(), h.agent.store, claim, pv))
}

// Annotate replaces the annotations of a claim with a directory volume.
func (h *Host) Annotate(key, annotation, value string) {
	h.T.Helper()
	claim, pv := newClaim(key, h.Dir(key))
	claim.Annotations = map[string]string{annotation: value}
	testkit.Must(h.T, putClaim(h.T.Context(), h.agent.store, claim, pv))
}

// DeleteClaim removes a claim and its directory volume from the running node.
func (h *Host) DeleteClaim(key string) {
	h.T.Helper()
	_, pv := newClaim(key, "")
	for _, object := range []string{"persistentvolumeclaims/" + key, "persistentvolumes/" + pv.Name} {
		_, err := h.agent.store.Client().Delete(h.T.Context(), etcdstore.KeyPrefix+"/"+object)
		testkit.Must(h.T, err)
	}
	testkit.Must(h.T, os.RemoveAll(filepath.Dir(h.Dir(key))))
}

// Dir returns the directory of a volume, which is a claim or the path of a host directory.
func (h *Host) Dir(volume string) string {
	if filepath.IsAbs(volume) {
		return volume
	}
	return h.pool().Path(volumeName(volume))
}

// NoteFile returns the file with the note of a volume.
func (h *Host) NoteFile(volume string) string { return filepath.Join(h.Dir(volume), "note") }

// WriteNote replaces the notes of volumes.
func (h *Host) WriteNote(note string, volumes ...string) {
	h.T.Helper()
	for _, volume := range volumes {
		testkit.WriteFile(h.T, h.NoteFile(volume), note)
	}
}

// Note returns the note of a volume, or "" if it has none.
func (h *Host) Note(volume string) string {
	h.T.Helper()
	data, err := os.ReadFile(h.NoteFile(volume))
	if !errors.Is(err, fs.ErrNotExist) {
		testkit.Must(h.T, err)
	}
	return string(data)
}

// WantNote fails the test unless each of the volumes has the note.
func (h *Host) WantNote(want string, volumes ...string) {
	h.T.Helper()
	for _, volume := range volumes {
		if got := h.Note(volume); got != want {
			h.T.Errorf("%s has the note %q, want %q", volume, got, want)
		}
	}
}

// WriteBulk writes the file "bulk" to a volume, with size bytes that cannot be compressed.
func (h *Host) WriteBulk(volume string, size int) {
	h.T.Helper()
	data := make([]byte, size)
	_, _ = rand.Read(data) // It never fails.
	testkit.Must(h.T, os.WriteFile(filepath.Join(h.Dir(volume), "bulk"), data, 0o644))
}

// Steps is the progress of a command, which it logs and records. It is safe for concurrent use.
type Steps struct {
	T *testing.T
	// OnStep, if set, is called at each step, before the command goes on.
	OnStep func(text string)

	mu    sync.Mutex // guards texts
	texts []string
}

// Step records a step.
func (s *Steps) Step(text string) {
	s.T.Log(text)
	s.mu.Lock()
	s.texts = append(s.texts, text)
	s.mu.Unlock()
	if s.OnStep != nil {
		s.OnStep(text)
	}
}

// Detail is Step.
func (s *Steps) Detail(text string) { s.Step(text) }

// Begin does nothing.
func (*Steps) Begin(string, int64) {}

// Add does nothing.
func (*Steps) Add(int64) {}

// Want fails the test unless a step has contained text.
func (s *Steps) Want(text string) {
	s.T.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !strings.Contains(strings.Join(s.texts, "\n"), text) {
		s.T.Errorf("no step has %q", text)
	}
}

// WantError ends the test unless err contains text.
func WantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}
