package diskprobe

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	containerTable = `100 99 0:50 / / rw - overlay overlay rw
101 100 8:1 /var/lib/kubelet/pods/u/etc-hosts /etc/hosts rw - ext4 /dev/sda1 rw
102 100 8:1 /mnt/disks /discovery rw master:1 - ext4 /dev/sda1 rw
103 102 8:16 / /discovery/a\040b rw master:2 - xfs /dev/sdb rw
104 102 8:32 / /discovery/used rw master:3 - xfs /dev/sdc rw
105 102 8:1 /srv /discovery/root rw master:1 - ext4  rw
`
	hostTable = `1 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
2 1 0:40 / /mnt/disks/a\040b rw - autofs systemd-1 rw
3 2 8:16 / /mnt/disks/a\040b rw shared:2 - xfs /dev/sdb rw
4 1 8:32 / /mnt/disks/used rw shared:3 - xfs /dev/sdc rw
5 1 8:32 / /k/pods/p/volumes/kubernetes.io~local-volume/pv rw shared:3 - xfs /dev/sdc rw
`
)

func TestHazardsSeenFromAContainer(t *testing.T) {
	own, err := parseMounts(containerTable)
	testkit.Must(t, err)
	host, err := parseMounts(hostTable)
	testkit.Must(t, err)
	for _, tc := range []struct {
		point  string
		tables []*mountTable
		want   []HazardKind
	}{
		{"/discovery/a b", []*mountTable{own, host}, nil},
		{"/discovery/used", []*mountTable{own, host}, []HazardKind{InUse}},
		{"/discovery/root", []*mountTable{own}, []HazardKind{SystemDisk}},
	} {
		if diff := cmp.Diff(kindsOf(mountHazards(own.byPoint[tc.point], tc.tables)), tc.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", tc.point, diff)
		}
	}
}

func FuzzParseMounts(f *testing.F) {
	f.Add(containerTable)
	f.Add(hostTable)
	f.Add("1 2 0:1 / /a rw - t s o\n2 1 0:1 / /a rw - t s o\n") // read while IDs were reused
	f.Fuzz(func(_ *testing.T, text string) {
		if table, err := parseMounts(text); err == nil {
			for _, m := range table.all {
				mountHazards(m, []*mountTable{table})
			}
		}
	})
}

func parseMounts(text string) (*mountTable, error) {
	infos, err := mounttable.Parse(strings.NewReader(text), nil)
	return newMountTable(infos), err
}
