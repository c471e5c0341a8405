package volumeplugin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A raw block volume is a symlink at upstream's path. It is found after a restart, and its teardown
// leaves the device untouched.
func TestBlock(t *testing.T) {
	h, device := newDiskHost(t, 1<<20)
	byName := filepath.Join(t.TempDir(), "disk")
	testkit.Must(t, os.Symlink(device, byName))
	v := raw("pv-1", byName)
	v.ReadOnly = true
	link, err := setUpFor(t, h, uid, v)
	testkit.Must(t, err)
	if want := string(h.layout) + "/pods/" + string(uid) + "/volumeDevices/kubernetes.io~local-volume/pv-1"; link != want {
		t.Errorf("link %s, want %s", link, want)
	}
	if to, err := os.Readlink(link); err != nil || to != device {
		t.Errorf("leads to %s, %v", to, err)
	}
	write(t, device, "data") // opens it as the pod does

	next := New(Config{Dir: string(h.layout), Log: h.log})
	found, err := next.Found(t.Context())
	testkit.Must(t, err)
	want := podvolumes.Found{ID: v.ID, PodUID: uid, Path: link, Name: "data", PV: "pv-1", ReadOnly: true, Complete: true}
	if len(found) != 1 || found[0] != want {
		t.Errorf("found %+v, want %+v", found, want)
	}

	// A pod that has the device open exclusively can set it up again and share it.
	alone, err := os.OpenFile(device, os.O_RDWR|os.O_EXCL, 0)
	testkit.Must(t, err)
	for _, pod := range []struct {
		name string
		v    podvolumes.Volume
	}{{"itself", v}, {"another", raw("pv-1", device)}} {
		owner := uid
		if pod.name == "another" {
			owner = other
		}
		if _, err := setUpFor(t, next, owner, pod.v); err != nil {
			t.Errorf("%s: %v", pod.name, err)
		}
	}
	testkit.Must(t, alone.Close())

	for range 2 {
		testkit.Must(t, next.TearDown(t.Context(), uid, v.ID))
		testkit.Must(t, next.TearDown(t.Context(), other, v.ID))
	}
	testkit.Must(t, next.RemovePod(t.Context(), uid))
	if exists(link) || content(t, device)[:4] != "data" {
		t.Error("the link is left, or the data gone")
	}
}

// Device names may change across a reboot, so the symlink follows the volume's path.
func TestBlockMoves(t *testing.T) {
	h, device := newDiskHost(t, 1<<20)
	elsewhere := testenv.LoopDevice(t, 1<<20)
	byName := filepath.Join(t.TempDir(), "disk")
	testkit.Must(t, os.Symlink(device, byName))
	link, err := setUpFor(t, h, uid, raw("pv-1", byName))
	testkit.Must(t, err)
	testkit.Must(t, os.Remove(byName))
	testkit.Must(t, os.Symlink(elsewhere, byName))
	_, err = setUpFor(t, h, uid, raw("pv-1", byName))
	testkit.Must(t, err)
	if to, err := os.Readlink(link); err != nil || to != elsewhere {
		t.Errorf("leads to %s, %v", to, err)
	}
}

func TestBlockRejected(t *testing.T) {
	h := newHost(t)
	file := filepath.Join(t.TempDir(), "file")
	write(t, file, "data")
	for path, want := range map[string]string{file: "not a block device", "/dev/null": "not a block device", file + "-gone": "no such file"} {
		link, err := setUpFor(t, h, uid, raw("pv-1", path))
		linked := link != "" && exists(link)
		if err == nil || !strings.Contains(err.Error(), want) || linked {
			t.Errorf("%s: %v", path, err)
		}
	}
	if found, err := h.Found(t.Context()); err != nil || len(found) > 0 {
		t.Errorf("found %v, %v", found, err)
	}
}

// An upstream kubelet's mapping (a bind mount in the plugins directory and a loop device on it) is
// found, remains usable, and is removed with the pod.
func TestBlockOfUpstream(t *testing.T) {
	h, device := newDiskHost(t, 1<<20)
	id := raw("pv-1", device).ID
	link := h.layout.Volume(uid, id)
	testkit.Must(t, makeDir(filepath.Dir(link)))
	testkit.Must(t, os.Symlink(device, link))
	mapDir := string(h.layout) + "/plugins/kubernetes.io~local-volume/volumeDevices/pv-1"
	testkit.Must(t, makeDir(mapDir))
	for _, pod := range []string{string(uid), string(other)} {
		point := filepath.Join(mapDir, pod)
		testkit.Must(t, touch(point))
		testkit.Must(t, unix.Mount(device, point, "", unix.MS_BIND, ""))
	}
	lock := strings.TrimSpace(tool(t, "losetup", "--find", "--show", filepath.Join(mapDir, string(uid))))
	t.Cleanup(func() { _ = detachLoop(lock) })

	found, err := h.Found(t.Context())
	testkit.Must(t, err)
	if want := (podvolumes.Found{ID: id, PodUID: uid, Path: link, PV: "pv-1"}); len(found) != 1 || found[0] != want {
		t.Errorf("found %+v, want %+v", found, want)
	}
	path, err := setUpFor(t, h, uid, raw("pv-1", device))
	testkit.Must(t, err)
	if path != link {
		t.Errorf("path %s, want %s", path, link)
	}
	// The mount stays busy while udev reads the new loop device. The volume manager retries too.
	testkit.Eventually(t, "the volume is torn down", func() error { return h.TearDown(t.Context(), uid, id) })
	testkit.Must(t, h.TearDown(t.Context(), uid, id))
	if out := tool(t, "losetup", "--list", "--noheadings", "--output", "NAME,BACK-FILE"); strings.Contains(out, mapDir) {
		t.Errorf("the loop device is left:\n%s", out)
	}
	if exists(link) || exists(filepath.Join(mapDir, string(uid))) || !exists(filepath.Join(mapDir, string(other))) {
		t.Error("too little is gone, or another pod's too")
	}
	testkit.Must(t, h.TearDown(t.Context(), other, id))
	if left := mountsBelow(t, string(h.layout)); len(left) > 0 || exists(mapDir) {
		t.Errorf("left: %v", left)
	}
}

// A disk that is connected again gets another name, and another disk can get its old name. The volume must
// then be set up again before a container starts.
func TestBlockWhoseNameIsReused(t *testing.T) {
	stranger := testenv.LoopDevice(t, 1<<20)
	h, device := newDiskHost(t, 1<<20)
	dev := t.TempDir()
	byID := filepath.Join(dev, "by-id")
	connect := func(device, name string) {
		t.Helper()
		var stat unix.Stat_t
		testkit.Must(t, unix.Stat(device, &stat))
		testkit.Must(t, unix.Mknod(filepath.Join(dev, "new"), unix.S_IFBLK|0o600, int(stat.Rdev)))
		testkit.Must(t, os.Rename(filepath.Join(dev, "new"), filepath.Join(dev, name)))
	}
	v := raw("pv-1", byID)
	setUpAs := func(name string) {
		t.Helper()
		connect(device, name)
		disktest.Link(t, name, byID)
		link, err := setUpFor(t, h, uid, v)
		testkit.Must(t, err)
		if got, err := os.Readlink(link); filepath.Base(got) != name {
			t.Errorf("the symlink leads to %q, %v, want %s", got, err, name)
		}
		if !h.Mounted(uid, v.ID) {
			t.Errorf("the volume is not intact after its setup as %s", name)
		}
	}

	setUpAs("sdb")
	connect(stranger, "sdb")
	if h.Mounted(uid, v.ID) {
		t.Error("the volume counts as intact, although it leads to another disk")
	}
	setUpAs("sdc")
}
