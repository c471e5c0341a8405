//go:build guest

package guest_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/guest/wire"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// probeInReverse makes the kernel probe the two disks again, the second one first.
const probeInReverse = `
function_of() { basename "$(readlink -f /sys/block/$1/device/..)"; }
first=$(function_of vda) second=$(function_of vdb)
cd /sys/bus/pci/drivers/virtio-pci
echo $first >unbind; echo $second >unbind
echo $second >bind; echo $first >bind
`

// TestVirtioDisksKeepTheirAddresses checks the kubelet's rule on raw disks without serial numbers.
func TestVirtioDisksKeepTheirAddresses(t *testing.T) {
	program := filepath.Join(t.TempDir(), "identify")
	testkit.Must(t, guest.Compile(t.Context(), program, "build", "./testdata/identify"))
	m := newMachine(t, guest.Config{MemoryMiB: 768, Files: map[string]string{"/bin/identify": program}, Disks: []wire.Disk{{MiB: 8}, {MiB: 8}}})
	identify := func() (ids []diskprobe.Identity) {
		for line := range strings.Lines(sh(t, m, "identify /dev/vda /dev/vdb")) {
			t.Log(line)
			id, err := diskprobe.ParseIdentity(line)
			testkit.Must(t, err)
			ids = append(ids, id)
		}
		return ids
	}
	check := func(recorded, found diskprobe.Identity) error {
		pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{VolumeMode: new(v1.PersistentVolumeBlock)}}
		return localvolume.CheckDisk(pv, recorded, found, localvolume.ReadDiskRecords)
	}

	boot(t, m)
	sh(t, m, "printf a >/dev/vda; printf b >/dev/vdb; sync")
	recorded := identify()
	testkit.Must(t, m.Reboot(t.Context()))
	inPlace := identify()
	sh(t, m, probeInReverse)
	if got := sh(t, m, "head -c 1 /dev/vda; head -c 1 /dev/vdb"); got != "ba" {
		t.Fatalf("the disks begin with %q, so they have not changed their names", got)
	}
	swapped := identify()

	for i, id := range recorded {
		if match := id.Compare(inPlace[i]); match != diskprobe.Unknown {
			t.Errorf("disk %d after a reboot: got %v, want no proof for a wipe", i, match)
		}
		if err := check(id, inPlace[i]); err != nil {
			t.Errorf("disk %d after a reboot: %v", i, err)
		}
		if err := check(id, swapped[i]); !errors.Is(err, localvolume.ErrOtherDisk) {
			t.Errorf("the other disk under the name of disk %d: got %v, want ErrOtherDisk", i, err)
		}
		if err := check(id, swapped[1-i]); err != nil {
			t.Errorf("disk %d under its new name: %v", i, err)
		}
	}
}
