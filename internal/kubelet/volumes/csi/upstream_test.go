package csi_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// found reconstructs a volume from disk.
func (w *world) found(v *podvolumes.Volume) podvolumes.Found {
	return w.host.Found(podvolumes.Found{PodUID: v.PodUID, ID: v.ID})
}

// Volumes that the upstream kubelet set up are identified by their records and torn down like
// Holdfast's.
func TestUpstreamsRecords(t *testing.T) {
	w := start(t, nil)
	v, in := persistent("a", "pv"), inline("a", "scratch")
	target, inTarget := w.setUp(v), w.setUp(in)
	// The upstream kubelet writes no ready markers, and sorts the keys of its records.
	write := func(dir, text string) error {
		return os.WriteFile(filepath.Join(dir, "vol_data.json"), []byte(text+"\n"), 0o644)
	}
	if err := os.RemoveAll(filepath.Join(w.dir, "pods/a/plugins")); err != nil {
		t.Fatal(err)
	}
	if err := write(filepath.Dir(target), `{"attachmentID":"csi-0","driverName":"disks.example.com","nodeName":"n1","specVolID":"pv","volumeHandle":"handle-of-pv","volumeLifecycleMode":"Persistent"}`); err != nil {
		t.Fatal(err)
	}
	if err := write(filepath.Dir(inTarget), `{"attachmentID":"csi-0","driverName":"disks.example.com","nodeName":"n1","seLinuxMountContext":"","specVolID":"scratch","volumeHandle":"csi-of-ascratch","volumeLifecycleMode":"Ephemeral"}`); err != nil {
		t.Fatal(err)
	}
	if err := write(filepath.Join(w.dir, "plugins/kubernetes.io/csi", driverName, podvolumes.CSIStagingDir("handle-of-pv")), `{"driverName":"disks.example.com","volumeHandle":"handle-of-pv"}`); err != nil {
		t.Fatal(err)
	}
	w.restart()
	want := podvolumes.Found{PodUID: "a", ID: v.ID, Driver: driverName, Path: target, PV: "pv"}
	if diff := cmp.Diff(w.found(v), want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
	want = podvolumes.Found{PodUID: "a", ID: in.ID, Driver: driverName, Path: inTarget, Name: "scratch"}
	if diff := cmp.Diff(w.found(in), want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
	w.setUp(v) // the calls are repeated, which changes nothing
	w.tearDown(v)
	w.tearDown(in)
	w.wantNothing()
}

// A record left empty by a power failure is ignored if nothing is mounted, and is an error
// otherwise.
func TestEmptyRecord(t *testing.T) {
	w := start(t, nil)
	v, other := persistent("a", "pv"), persistent("b", "pv2")
	w.setUp(v)
	target := w.setUp(other)
	record := filepath.Join(filepath.Dir(target), "vol_data.json")
	if err := os.WriteFile(record, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w.tearDown(v)
	wantErr(t, w.host.TearDown(t.Context(), other.PodUID, other.ID), record)
	w.setUp(other) // rewrites the record
	w.restart()
	w.setUp(other)
	w.tearDown(other)
	w.wantNothing()
}

// A volume remains staged for a pod that after a restart has only a record, whichever pod is torn
// down first, and for a pod whose record is unreadable.
func TestOthersAfterRestart(t *testing.T) {
	w := start(t, nil)
	a, b, c := persistent("a", "pv"), persistent("b", "pv"), persistent("c", "pv")
	w.setUp(a)
	w.setUp(b)
	w.restart()
	w.setUp(c)
	w.driver.Forget()
	w.tearDown(c)
	w.tearDown(a)
	w.wantCalls("unpublish handle-of-pv", "unpublish handle-of-pv")
	w.setUp(a)
	w.tearDown(b)
	w.driver.Forget()
	w.tearDown(a)
	w.wantCalls("unpublish handle-of-pv", "unstage handle-of-pv")
	w.wantNothing()
}

// With real mounts, a restart finds the volumes without any calls, and after a reboot all calls are
// repeated.
func TestMounted(t *testing.T) {
	testenv.Need(t, "root")
	w := start(t, func(c *csidriver.Config) { c.Mount = true })
	v, ro := persistent("a", "pv"), persistent("b", "pv")
	ro.ReadOnly = true
	target, roTarget := w.setUp(v), w.setUp(ro)
	t.Cleanup(func() { // cleans up after a failure
		for _, path := range []string{target, roTarget, w.staging("pv")} {
			_ = unix.Unmount(path, unix.MNT_DETACH)
		}
	})
	if err := os.WriteFile(filepath.Join(target, "file"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(roTarget, "file"), []byte("x"), 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("writing to a read-only volume: %v", err)
	}
	w.restart()
	want := podvolumes.Found{PodUID: "a", ID: v.ID, Driver: driverName, Path: target, Name: "data", PV: "pv", Complete: true}
	if diff := cmp.Diff(w.found(v), want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
	w.setUp(v)
	w.setUp(ro)
	w.wantCalls()

	for _, path := range []string{target, roTarget, w.staging("pv")} { // a reboot
		if err := unix.Unmount(path, 0); err != nil {
			t.Fatal(err)
		}
	}
	w.restart()
	if f := w.found(v); f.Complete {
		t.Errorf("found %+v", f)
	}
	w.setUp(v)
	w.setUp(ro)
	w.wantCalls("stage handle-of-pv", "publish handle-of-pv", "publish handle-of-pv")
	if data, err := os.ReadFile(filepath.Join(target, "file")); err != nil || string(data) != "x" {
		t.Errorf("%q, %v", data, err)
	}
	w.tearDown(v)
	w.tearDown(ro)
	w.wantNothing()

	// A volume whose other users are unknown also remains staged.
	other := persistent("d", "pv2")
	otherTarget := w.setUp(other)
	record := filepath.Join(filepath.Dir(otherTarget), "vol_data.json")
	text, err := os.ReadFile(record)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(record, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w.restart()
	w.setUp(v)
	wantErr(t, w.host.TearDown(t.Context(), v.PodUID, v.ID), "cannot determine the volume's other users: read the volume record: "+record)
	if err := os.WriteFile(record, text, 0o600); err != nil {
		t.Fatal(err)
	}
	w.restart()
	w.tearDown(v)
	w.tearDown(other)
	w.wantNothing()

	// A mount without a record is left alone and reported.
	dir := filepath.Join(w.dir, "pods/c/volumes/kubernetes.io~csi/pv/mount")
	if err := os.MkdirAll(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	c := persistent("c", "pv")
	wantErr(t, w.host.TearDown(t.Context(), c.PodUID, c.ID), "something is still mounted on "+dir+"; no record identifies its driver")
	if err := unix.Unmount(dir, 0); err != nil {
		t.Fatal(err)
	}
	w.tearDown(c)
	w.wantNothing()
}

func (w *world) staging(pv string) string {
	return filepath.Join(w.dir, "plugins/kubernetes.io/csi", driverName, podvolumes.CSIStagingDir("handle-of-"+pv), "globalmount")
}
