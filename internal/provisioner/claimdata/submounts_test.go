package claimdata

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMissingSubmount(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	disk := disktest.Loop(t, 16<<20).Path
	disktest.Mkfs(t, "ext4", disk)
	for name, test := range map[string]struct {
		waits  bool
		repair func(t *testing.T, gate *Gate, dir string)
	}{
		"it is mounted again": {true, func(t *testing.T, _ *Gate, dir string) { disktest.Mount(t, disk, dir+"/films", "ext4") }},
		"a takeover":          {true, func(t *testing.T, gate *Gate, dir string) { testkit.Must(t, gate.Takeover(dir)) }},
		"without waiting":     {false, func(t *testing.T, gate *Gate, dir string) { testkit.Must(t, gate.Takeover(dir)) }},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.cfg.WaitForDisks = test.waits
			dir := n.path("media")
			disktest.Mount(t, disk, dir+"/films", "ext4")
			disktest.Mount(t, disk, dir+"/usb", "ext4")
			testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), dir, true))

			disktest.Unmount(t, dir+"/usb")
			testkit.Must(t, os.Remove(dir+"/usb"))
			gate := New(n.cfg)
			testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))

			disktest.Unmount(t, dir+"/films")
			for range 2 {
				if err := gate.CheckHostPath(t.Context(), dir, true); isMissingDisk(err) != test.waits {
					t.Errorf("got %v, want to wait: %t", err, test.waits)
				}
			}
			got := gate.Problems(allUsed)
			switch {
			case len(got) != 1:
				t.Errorf("got the problems %v, want one", got)
			case got[0].IsError() != test.waits:
				t.Errorf("is an error: got %v, want %v", got[0].IsError(), test.waits)
			case !strings.Contains(got[0].Message, dir+"/films"):
				t.Errorf("the message %q does not name the mount", got[0].Message)
			case !strings.Contains(string(got[0].Hint), "takeover "+dir+`"`):
				t.Errorf("the hint %q does not have the command", got[0].Hint)
			}
			if records, err := gate.Disks.Volumes(); err != nil || len(records) > 0 {
				t.Errorf("a backup gets the records %v, %v", records, err)
			}

			test.repair(t, gate, dir)
			if got := gate.Problems(allUsed); len(got) > 0 {
				t.Errorf("after the repair: got %v", got)
			}
			testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))
		})
	}
}

func TestMissingSubmountsSpareOtherDirectories(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	disk := testenv.LoopDevice(t, 64<<20)
	disktest.Mkfs(t, "ext4", disk)
	n := newTestNode(t)
	gate, dir := New(n.cfg), n.path("media")
	disktest.Mount(t, disk, dir+"/films", "ext4")
	disktest.Mount(t, disk, dir+"/tv/usb", "ext4")
	testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))
	disktest.Unmount(t, dir+"/films")
	disktest.Unmount(t, dir+"/tv/usb")

	missing, ok := errors.AsType[*presence.MissingDiskError](gate.CheckHostPath(t.Context(), dir, true))
	if !ok {
		t.Fatal("no disk is missing")
	}
	testkit.Must(t, os.Symlink("films/hd", dir+"/link"))
	for part, want := range map[string]bool{"music": true, "tv": true, "films": false, "tv/usb/new": false, "link": false} {
		if got := missing.Spares(dir + "/" + part); got != want {
			t.Errorf("%s is spared: got %t, want %t", part, got, want)
		}
		if got := gate.MissingDisk(dir + "/" + part); (got == nil) != want {
			t.Errorf("the disk of %s: got %v, want it spared: %t", part, got, want)
		}
	}
}
