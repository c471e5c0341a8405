//go:build full

package diskfaults

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	typedstoragev1 "k8s.io/client-go/kubernetes/typed/storage/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A machine is a simulated host with one class, whose provisioner runs as a separate process.
type machine struct {
	agentConfig
	t       *testing.T
	volumes typedv1.PersistentVolumeInterface
	claims  typedv1.PersistentVolumeClaimInterface
	classes typedstoragev1.StorageClassInterface

	disks []*disk
	slots map[string]*disk // the disk at each path of the discovery directory
	state *disktest.Device // holds the provisioner's records
	kill  func()           // nil while the provisioner is down
	log   journal
}

func newMachine(t *testing.T, c *controlplane.Test, policy settings.Policy) *machine {
	t.Helper()
	dir, err := os.MkdirTemp("", "disks") //nolint:usetesting // a test's name is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	api, name := c.In(t).Admin(), "n"+strings.ToLower(rand.Text()[:8])
	m := &machine{t: t, volumes: api.CoreV1().PersistentVolumes(), claims: api.CoreV1().PersistentVolumeClaims("default"), slots: map[string]*disk{}}
	m.classes = api.StorageV1().StorageClasses()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("what happened:\n" + m.log.tail())
		}
		m.must(os.Remove(dir))
	})
	m.agentConfig = agentConfig{Kubeconfig: c.Kubeconfig(), Node: name, Dir: dir, Period: 200 * time.Millisecond}
	m.Settings = settings.Settings{
		LabelsForPV: map[string]string{"node": name},
		StorageClassMap: map[string]settings.Class{name: {
			HostDir: m.slot(""), MountDir: m.slot(""), DirtyVolumePolicy: policy, BlockCleaner: &cleaner.Spec{Method: cleaner.Zero},
		}},
	}
	disktest.Tmpfs(t, dir)
	m.must(os.Mkdir(m.slot(""), 0o755))
	m.state = m.filesystem(filepath.Join(dir, "state"), 8<<20)

	meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}
	_, err = api.CoreV1().Nodes().Create(t.Context(), &v1.Node{ObjectMeta: meta}, metav1.CreateOptions{})
	m.must(err)
	_, err = api.StorageV1().StorageClasses().Create(t.Context(), &storagev1.StorageClass{ObjectMeta: meta, Provisioner: "kubernetes.io/no-provisioner"}, metav1.CreateOptions{})
	m.must(err)
	return m
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) slot(name string) string { return filepath.Join(m.Dir, "disks", name) }

// command returns a provisioner that is killed when ctx is done.
func (m *machine) command(ctx context.Context, armed bool) *exec.Cmd {
	cfg := m.agentConfig
	cfg.Armed = armed
	text, err := json.Marshal(cfg)
	m.must(err)
	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Env, cmd.Stderr = append(os.Environ(), agentVariable+"="+string(text)), &m.log
	_, err = cmd.StdinPipe()
	m.must(err)
	return cmd
}

// start starts the provisioner unless it is running. All disks must exist already: cleanups run in
// reverse order, and it must be killed before other tests can reuse their names.
func (m *machine) start() {
	if m.kill != nil {
		return
	}
	m.log.printf("start")
	ctx, cancel := context.WithCancel(m.t.Context())
	cmd := m.command(ctx, false)
	m.kill = func() {
		cancel()
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() >= 0 {
			m.t.Errorf("the provisioner ended by itself: %v", err)
		}
	}
	m.must(cmd.Start())
	m.t.Cleanup(m.crash)
	m.await("the provisioner responds", func() bool {
		_, err := m.query(nil)
		return err == nil
	})
}

// crash kills the provisioner, if it runs.
func (m *machine) crash() {
	if m.kill != nil {
		m.kill()
		m.kill = nil
		m.log.printf("crash")
	}
}

func (m *machine) query(query url.Values) (entries []lifecycle.Status, err error) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", m.Dir+"/socket") },
	}}
	response, err := client.PostForm("http://provisioner", query)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&entries)
	return entries, err
}

// wipeHeld simulates an operator who wipes every held volume that is neither foreign nor borrowed.
func (m *machine) wipeHeld() {
	entries, _ := m.query(nil) // none while the provisioner is down
	for _, e := range entries {
		if d := m.slots[e.Path]; e.State == lifecycle.StateHeld && d != nil && !d.foreign && d.borrowed == "" {
			_, _ = m.query(url.Values{"wipe": {e.Path}}) // the journal has the outcome
		}
	}
}

// await waits until done reports true, and logs the provisioner's entries if it never does.
func (m *machine) await(what string, done func() bool) {
	m.t.Helper()
	err := testkit.Poll(testkit.Timeout, func() error {
		if done() {
			return nil
		}
		return errors.New("timed out waiting until " + what)
	})
	if err != nil {
		entries, _ := m.query(nil)
		for _, e := range entries {
			m.log.printf("entry %s: %s %s %s", e.Path, e.PV, e.State, e.Reason)
		}
		m.t.Fatal(err)
	}
}

// awaitEntry waits until the provisioner reports a state, with a reason that contains why.
func (m *machine) awaitEntry(path string, state lifecycle.State, why string) {
	m.t.Helper()
	m.await(fmt.Sprintf("%s is %s (%s)", path, state, why), func() bool {
		entries, _ := m.query(nil)
		return slices.ContainsFunc(entries, func(e lifecycle.Status) bool {
			return e.Path == path && e.State == state && strings.Contains(e.Reason, why)
		})
	})
}

func (m *machine) pvs() []*v1.PersistentVolume {
	list, err := m.volumes.List(m.t.Context(), metav1.ListOptions{LabelSelector: "node=" + m.Node})
	m.must(err)
	pvs := make([]*v1.PersistentVolume, len(list.Items))
	for i := range list.Items {
		pvs[i] = &list.Items[i]
	}
	return pvs
}

// current returns pv as it is now, or nil if it is gone.
func (m *machine) current(pv *v1.PersistentVolume) *v1.PersistentVolume {
	now, err := m.volumes.Get(m.t.Context(), pv.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && now.UID != pv.UID {
		return nil
	}
	m.must(err)
	return now
}

func onOffer(pv *v1.PersistentVolume) bool {
	return pv.Spec.ClaimRef == nil && pv.DeletionTimestamp == nil
}

// offerAt returns the PV that is on offer at path, or nil.
func (m *machine) offerAt(path string) *v1.PersistentVolume {
	for _, pv := range m.pvs() {
		if onOffer(pv) && pv.Status.Phase == v1.VolumeAvailable && localpv.Path(pv) == path {
			return pv
		}
	}
	return nil
}

func (m *machine) awaitOffer(path string) (pv *v1.PersistentVolume) {
	m.t.Helper()
	m.await(path+" is offered", func() bool {
		pv = m.offerAt(path)
		return pv != nil
	})
	return pv
}

// bind creates a claim for pv, named after its UID. It returns false if pv was withdrawn first.
func (m *machine) bind(pv *v1.PersistentVolume) bool {
	m.log.printf("bind %s at %s", pv.Name, localpv.Path(pv))
	_, err := m.claims.Create(m.t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: string(pv.UID)},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: pv.Name, StorageClassName: &m.Node, AccessModes: pv.Spec.AccessModes,
			Resources: v1.VolumeResourceRequirements{Requests: pv.Spec.Capacity},
		},
	}, metav1.CreateOptions{})
	m.must(err)
	var lost bool
	m.await("the claim is bound", func() bool {
		now := m.current(pv)
		lost = now == nil || now.DeletionTimestamp != nil || now.Spec.ClaimRef != nil && now.Spec.ClaimRef.Name != string(pv.UID)
		return lost || now.Status.Phase == v1.VolumeBound
	})
	if lost {
		m.release(pv)
	}
	return !lost
}

// use waits for the volume at path, binds it, and writes a claim's data to it.
func (m *machine) use(path string) *v1.PersistentVolume {
	m.t.Helper()
	pv := m.awaitOffer(path)
	if !m.bind(pv) {
		m.t.Fatal("the PV was withdrawn")
	}
	m.write(m.slots[path], pv)
	return pv
}

// release deletes the claim of pv, if there is one.
func (m *machine) release(pv *v1.PersistentVolume) {
	m.log.printf("release %s", pv.Name)
	m.unlessGone(m.claims.Delete(m.t.Context(), string(pv.UID), metav1.DeleteOptions{}))
}

// deleteByHand deletes pv, by force also while it is bound.
func (m *machine) deleteByHand(pv *v1.PersistentVolume, force bool) {
	m.log.printf("delete %s by hand, force %v", pv.Name, force)
	m.unlessGone(m.volumes.Delete(m.t.Context(), pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))))
	if force {
		m.patch(pv, `{"metadata":{"finalizers":null}}`)
	}
}

func (m *machine) patch(pv *v1.PersistentVolume, patch string) {
	m.log.printf("patch %s %s", pv.Name, patch)
	_, err := m.volumes.Patch(m.t.Context(), pv.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	m.unlessGone(err)
}

func (m *machine) unlessGone(err error) {
	m.t.Helper()
	if !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		m.must(err)
	}
}

// A journal interleaves the test's actions and the provisioner's log.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(p)
}

func (j *journal) printf(format string, args ...any) {
	fmt.Fprintln(j, "TEST", time.Now().Format("05.000"), fmt.Sprintf(format, args...))
}

func (j *journal) tail() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()[max(0, j.text.Len()-64<<10):]
}
