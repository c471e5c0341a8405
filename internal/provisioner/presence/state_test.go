package presence

import (
	"testing"
	"time"
)

func TestCompareWithRecord(t *testing.T) {
	was := Seen{Point: "/mnt/disk", Filesystem: "ext4 1"}
	for name, tc := range map[string]struct {
		path, point, filesystem string
		hasData                 bool
		want                    State
	}{
		"the disk is mounted":              {"/mnt/disk/data", "/mnt/disk", "ext4 1", true, Present},
		"the application has emptied it":   {"/mnt/disk/data", "/mnt/disk", "ext4 1", false, Present},
		"the disk is mounted elsewhere":    {"/mnt/new/data", "/mnt/new", "ext4 1", false, Present},
		"the disk is not mounted":          {"/mnt/disk/data", "/", "ext4 0", false, Unmounted},
		"a pod wrote to its mount point":   {"/mnt/disk/data", "/", "ext4 0", true, Unmounted},
		"the link to it dangles":           {"/srv/data", "/", "ext4 0", false, Unmounted},
		"a blank disk has its place":       {"/mnt/disk/data", "/mnt/disk", "xfs 2", false, Replaced},
		"the data was copied to that disk": {"/mnt/disk/data", "/mnt/disk", "xfs 2", true, Moved},
		"the link leads to another disk":   {"/mnt/big/data", "/mnt/big", "xfs 2", true, Moved},
		"it has a disk to itself now":      {"/mnt/disk/data", "/mnt/disk/data", "xfs 2", true, Moved},
		"a blank disk is mounted over it":  {"/mnt/disk/data", "/mnt/disk/data", "xfs 2", false, Covered},
	} {
		now := Seen{Path: tc.path, Point: tc.point, Filesystem: tc.filesystem, HasData: tc.hasData}
		if got := Compare(was, now); got != tc.want {
			t.Errorf("%s: got the state %d, want %d", name, got, tc.want)
		}
	}
}

func TestCompareBackups(t *testing.T) {
	first, second := time.Unix(1, 0), time.Unix(2, 0)
	onDisk := Seen{Filesystem: "ext4 1", Created: first, HasData: true}
	for name, tc := range map[string]struct {
		was, now Seen
		want     State
	}{
		"nothing has changed":            {onDisk, onDisk, Present},
		"it has got its first files":     {Seen{Filesystem: "ext4 1", Created: first}, onDisk, Present},
		"it was on the node's own disk":  {Seen{Created: first, HasData: true}, onDisk, Present},
		"its files are gone":             {onDisk, Seen{Filesystem: "ext4 1", Created: first}, Emptied},
		"it was created again":           {onDisk, Seen{Filesystem: "ext4 1", Created: second, HasData: true}, Moved},
		"it is on the node's own disk":   {onDisk, Seen{Created: first, HasData: true}, Moved},
		"it is empty, on another disk":   {onDisk, Seen{Filesystem: "xfs 2", Created: second}, Replaced},
		"an empty one was created again": {Seen{Created: first}, Seen{Created: second}, Moved},
	} {
		if got := Compare(tc.was, tc.now); got != tc.want {
			t.Errorf("%s: got the state %d, want %d", name, got, tc.want)
		}
	}
}
