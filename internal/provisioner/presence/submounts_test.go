package presence

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

func TestSubmounts(t *testing.T) {
	var mounts []*mountinfo.Info
	for point, fsType := range map[string]string{
		"/":                               "ext4",
		"/tank":                           "zfs",
		"/tank/films":                     "zfs",
		"/tank/films/.zfs/snapshot/daily": "zfs",
		"/tank/nas":                       "nfs4",
		"/tank/cache":                     "tmpfs",
		"/tank/auto":                      "autofs",
		"/tank/auto/usb":                  "vfat",
		"/tank/node/pods/1/volume":        "ext4",
		"/tanker":                         "xfs",
	} {
		mounts = append(mounts, &mountinfo.Info{Mountpoint: point, FSType: fsType})
	}
	table := mounttable.NewTable(mounts)
	want := map[string]string{"/tank/films": "zfs", "/tank/nas": "nfs4"}
	if diff := cmp.Diff(submountsIn(table, "/tank", []string{"/tank/node"}), want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
	if got := submountsIn(table, "/", nil); len(got) > 0 {
		t.Errorf("a mount of the host's root directory waits for %v", got)
	}
}
