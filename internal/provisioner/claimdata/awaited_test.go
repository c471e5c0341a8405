package claimdata

import (
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestAwaitedHostDisk(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	n := newTestNode(t)
	gate, dir := New(n.cfg), n.path("disk")
	want := func(path, subPath, cause string) {
		t.Helper()
		if got := gate.AwaitedHostDisk(t.Context(), path, subPath); (got == nil) != (cause == "") || (got != nil && !strings.Contains(got.Message, cause)) {
			t.Errorf("%s, subPath %q: got %v, want %q", path, subPath, got, cause)
		}
	}

	disktest.Tmpfs(t, dir)
	device := disktest.Loop(t, 16<<20).Path
	disktest.Mkfs(t, "ext4", device)
	testkit.Must(t, os.Mkdir(dir+"/usb", 0o755))
	disktest.Mount(t, device, dir+"/usb", "ext4")
	want(dir, "", "")
	if records := gate.Disks.RecordsOf(dir); len(records) > 0 {
		t.Errorf("the prediction has recorded %v", records)
	}
	testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))

	disktest.Unmount(t, dir+"/usb")
	want(dir, "", "a part of")
	want(dir, "usb", "a part of")
	want(dir, "other", "")
	disktest.Unmount(t, dir)
	want(dir, "other", "is not mounted")
	want(n.path("new"), "", "")
}

func TestAwaitedClaimDisk(t *testing.T) {
	n, onLostDisk := unmountedVolume(t)
	inPool := n.directory("files", oldFiles())
	isAwaited := func(v *Volume) bool { return New(n.cfg).AwaitedClaimDisk(t.Context(), v.pv, v.claim, "") != nil }
	if !isAwaited(onLostDisk) || isAwaited(inPool) {
		t.Errorf("a volume without its disk waits: %t; a volume in a pool waits: %t", isAwaited(onLostDisk), isAwaited(inPool))
	}

	pool := string(New(n.cfg).poolOf(inPool))
	testkit.Must(t, os.Rename(pool, pool+".away"))
	if !isAwaited(inPool) {
		t.Error("a volume whose pool is gone does not wait")
	}
}
