package diskprobe

import "testing"

func TestMountOfReplacedDisk(t *testing.T) {
	const (
		oldDisk   = "2 1 8:17 / /srv rw - ext4 /dev/sdb1 rw\n"
		newDisk   = "3 1 8:33 / /srv rw - ext4 /dev/sdc1 rw\n"
		automount = "4 1 0:40 / /srv rw - autofs systemd-1 rw\n"
		onOld     = "11 10 8:17 /db /data rw - ext4 /dev/sdb1 rw\n"
		onShare   = "11 10 0:60 /db /data rw - nfs4 nas:/srv rw\n"
	)
	for name, test := range map[string]struct {
		host, container string
		want            bool
	}{
		"the same disk":               {oldDisk, onOld, false},
		"another disk":                {newDisk, onOld, true},
		"the old one is elsewhere":    {newDisk + "5 1 8:17 / /old rw - ext4 /dev/sdb1 rw\n", onOld, true},
		"a subPath keeps the old one": {newDisk + "5 1 8:17 /db/a /pods/a/volume-subpaths/v/c/0 rw - ext4 /dev/sdb1 rw\n", onOld, true},
		"another mount point":         {newDisk, "11 10 8:17 /db /other rw - ext4 /dev/sdb1 rw\n", false},
		"the disk has propagated":     {newDisk, onOld + "12 11 8:33 /db /data rw - ext4 /dev/sdc1 rw\n", false},
		"a subPath on a nested disk":  {newDisk + "5 3 8:17 / /srv/db/wal rw - ext4 /dev/sdb1 rw\n", onOld, false},
		"a bind mount":                {"2 1 8:17 /a /srv rw - ext4 /dev/sdb1 rw\n", "11 10 8:17 /a/db /data rw - ext4 /dev/sdb1 rw\n", false},
		"a file that was replaced":    {oldDisk, "11 10 8:17 /db//deleted /data rw - ext4 /dev/sdb1 rw\n", false},
		"a subvolume":                 {"2 1 0:33 /@ /srv rw - btrfs /dev/sdb1 rw\n", "11 10 0:33 /@/db /data rw - btrfs /dev/sdb1 rw\n", false},
		"another btrfs":               {"2 1 0:34 /@ /srv rw - btrfs /dev/sdc1 rw\n", "11 10 0:33 /@/db /data rw - btrfs /dev/sdb1 rw\n", true},
		"an expired automount":        {automount, onOld, false},
		"an automount of another":     {automount + newDisk, onOld, true},
		"a share, mounted again":      {"2 1 0:61 / /srv rw - nfs4 nas:/srv rw\n", onShare, false},
		"another share":               {"2 1 0:61 / /srv rw - nfs4 new:/srv rw\n", onShare, true},
	} {
		own, err := parseMounts("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n" + test.host)
		if err != nil {
			t.Fatal(err)
		}
		container, err := parseMounts("10 0 0:50 / / rw - overlay overlay rw\n" + test.container)
		if err != nil {
			t.Fatal(err)
		}
		if got := own.backingOf("/srv/db").replacedAt(container, "/data"); (got != nil) != test.want {
			t.Errorf("%s: got %+v, want a mount: %t", name, got, test.want)
		}
	}
}

func TestContainerHasID(t *testing.T) {
	for cgroups, want := range map[string]bool{
		"0::/kubepods/pod1/abc\n":                       true,
		"0::/kubepods.slice/cri-containerd-abc.scope\n": true,
		"0::/kubepods/pod1/def\n":                       false,
		"0::/kubepods/pod1/abc/docker/def\n":            false,
	} {
		if got := (Container{cgroups: cgroups}).hasID("abc"); got != want {
			t.Errorf("%q: got %t, want %t", cgroups, got, want)
		}
	}
}
