package discoverer

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestInterestOf(t *testing.T) {
	onPartition := diskprobe.Entry{Kind: diskprobe.Filesystem, Identity: diskprobe.Identity{Device: 3, Disk: 2}, Hardware: diskprobe.Hardware{Lower: []uint64{1}}}
	for name, tc := range map[string]struct {
		entry    diskprobe.Entry
		selector *diskselector.Selector
		want     Interest
	}{
		"a tmpfs":           {entry: diskprobe.Entry{Kind: diskprobe.Filesystem}},
		"a bare directory":  {entry: diskprobe.Entry{Err: diskprobe.ErrNotMountPoint}},
		"a mounted disk":    {entry: onPartition, want: Interest{Devices: []uint64{1, 2, 3}}},
		"a device":          {entry: diskprobe.Entry{Kind: diskprobe.Block}, want: Interest{AnyDevice: true}},
		"a dangling link":   {entry: diskprobe.Entry{Err: fs.ErrNotExist}, want: Interest{AnyDevice: true}},
		"a device selector": {selector: &diskselector.Selector{}, want: Interest{AnyDevice: true}},
	} {
		tc.want.Dirs = []string{"/disks"}
		got := interestOf(&volumecache.Scan{
			Settings: &settings.Settings{StorageClassMap: map[string]settings.Class{"fast": {MountDir: "/disks", DeviceSelector: tc.selector}}},
			Entries:  map[string]*volumecache.Entry{"/disks/a": {Entry: tc.entry}},
		})
		if diff := cmp.Diff(got, tc.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
}

func TestMountsOfConcern(t *testing.T) {
	const volume = "2 1 8:16 / /mnt/disks/a rw - ext4 /dev/sdb rw\n"
	for name, tc := range map[string]struct {
		mount             string
		want, withDevices bool
	}{
		"a new volume":         {"0:50 / /mnt/disks/b rw - tmpfs tmpfs", true, true},
		"inside a volume":      {"0:50 / /mnt/disks/a/x rw - tmpfs tmpfs", true, true},
		"on the directory":     {"0:50 / /mnt/disks rw - tmpfs tmpfs", true, true},
		"above the directory":  {"0:50 / /mnt rw - tmpfs tmpfs", true, true},
		"a part of a volume":   {"8:16 /x /pods/p/volume rw - ext4 /dev/sdb", true, true},
		"another disk":         {"8:32 / /srv rw - ext4 /dev/sdc", false, true},
		"another btrfs":        {"0:50 / /srv rw - btrfs /dev/sdc", false, true},
		"a raw block volume":   {"0:5 /sdc /pods/p/device rw - devtmpfs udev", false, true},
		"a pod's token":        {"0:50 / /pods/p/token rw - tmpfs tmpfs", false, false},
		"a container":          {"0:50 / /run/rootfs rw - overlay overlay", false, false},
		"a similar directory ": {"0:50 / /mnt/disks2/a rw - tmpfs tmpfs", false, false},
	} {
		table, err := mountinfo.GetMountsFromReader(strings.NewReader(volume+"3 1 "+tc.mount+" rw\n"), nil)
		testkit.Must(t, err)
		for anyDevice, want := range map[bool]bool{false: tc.want, true: tc.withDevices} {
			in := Interest{Dirs: []string{"/mnt/disks"}, AnyDevice: anyDevice}
			if got := len(in.mountsOfConcern(table)) == 2; got != want {
				t.Errorf("%s, with devices %t: is of concern: %t, want %t", name, anyDevice, got, want)
			}
		}
	}
}

func TestConcernsUevent(t *testing.T) {
	mounted := Interest{Devices: []uint64{unix.Mkdev(8, 16)}}
	for _, tc := range []struct {
		interest Interest
		uevent   string
		want     bool
	}{
		{mounted, "SUBSYSTEM=block MAJOR=8 MINOR=16", true},
		{mounted, "SUBSYSTEM=block MAJOR=7 MINOR=0", false},
		{mounted, "SUBSYSTEM=block", true},
		{Interest{AnyDevice: true}, "SUBSYSTEM=block MAJOR=7 MINOR=0", true},
		{Interest{AnyDevice: true}, "SUBSYSTEM=net", false},
	} {
		uevent := strings.ReplaceAll("change@/devices/x "+tc.uevent+" ", " ", "\x00")
		if got := tc.interest.concernsUevent([]byte(uevent)); got != tc.want {
			t.Errorf("%+v, %q: got %t, want %t", tc.interest, tc.uevent, got, tc.want)
		}
	}
}
