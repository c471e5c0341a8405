package diskprobe

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHostReplacesDirectory(t *testing.T) {
	const (
		root      = "1 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
		oldDisk   = "2 1 8:16 / /mnt/disk rw - ext4 /dev/sdb rw\n"
		newDisk   = "3 1 8:32 / /mnt/disk rw - ext4 /dev/sdc rw\n"
		movedDisk = "4 1 8:16 / /mnt/old rw - ext4 /dev/sdb rw\n"
		stacked   = "5 2 8:32 / /mnt/disk rw - ext4 /dev/sdc rw\n"
		above     = "6 1 8:32 / /mnt rw - ext4 /dev/sdc rw\n"
		automount = "7 1 0:40 / /mnt/disk rw - autofs systemd-1 rw\n"
		unrelated = "8 1 0:41 / /mnt/disk2 rw - tmpfs tmpfs rw\n"

		container   = "100 99 0:50 / / rw - overlay overlay rw\n"
		wholeDisk   = container + "101 100 8:16 / /pool rw - ext4 /dev/sdb rw\n"
		propagated  = wholeDisk + "102 101 8:32 / /pool rw - ext4 /dev/sdc rw\n"
		subdir      = container + "101 100 8:16 /pool /pool rw - ext4 /dev/sdb rw\n"
		bareSubdir  = container + "101 100 8:1 /mnt/disk/pool /pool rw - ext4 /dev/sda1 rw\n"
		renamedPool = container + "101 100 8:16 /pool.old /pool rw - ext4 /dev/sdb rw\n"
	)
	type tables struct{ own, host string }
	for name, tc := range map[string]struct {
		hostDir       string
		before, after tables
		want          bool
	}{
		"another disk is mounted":         {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, oldDisk + unrelated}, false},
		"the disk is unmounted":           {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, ""}, true},
		"the disk is replaced":            {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, newDisk}, true},
		"the old disk is elsewhere":       {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, movedDisk + newDisk}, true},
		"a mount on it propagates":        {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{propagated, oldDisk + stacked}, false},
		"a mount above hides it":          {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, oldDisk + above}, true},
		"an automount has expired":        {"/mnt/disk", tables{wholeDisk, oldDisk}, tables{wholeDisk, automount}, false},
		"a subdirectory's disk":           {"/mnt/disk/pool", tables{subdir, oldDisk}, tables{subdir, newDisk}, true},
		"the disk is mounted late":        {"/mnt/disk/pool", tables{bareSubdir, ""}, tables{bareSubdir, oldDisk}, true},
		"the directory is renamed":        {"/mnt/disk/pool", tables{subdir, oldDisk}, tables{renamedPool, oldDisk}, true},
		"a symlink":                       {"/srv/link", tables{subdir, oldDisk}, tables{subdir, oldDisk}, false},
		"a symlink to a replaced disk":    {"/srv/link", tables{subdir, oldDisk}, tables{subdir, newDisk}, true},
		"the table is not the runtime's":  {"/mnt/disk", tables{wholeDisk, ""}, tables{wholeDisk, unrelated}, false},
		"a second mount of it is removed": {"/mnt/disk", tables{wholeDisk, movedDisk + oldDisk}, tables{wholeDisk, oldDisk}, false},
	} {
		view := NewHostView("")
		isReplaced := func(now tables) bool {
			own, err := parseMounts(now.own)
			testkit.Must(t, err)
			host, err := parseMounts(root + now.host)
			testkit.Must(t, err)
			return view.isReplaced(own, host, hostMount{tc.hostDir, "/pool"})
		}
		if isReplaced(tc.before) {
			t.Errorf("%s: the directory counts as replaced at the start", name)
		}
		if got := isReplaced(tc.after); got != tc.want {
			t.Errorf("%s: got replaced %t, want %t", name, got, tc.want)
		}
	}
}
