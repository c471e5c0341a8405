package volumeplugin

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWrongDiskIsRejected(t *testing.T) {
	provisioned := func(t *testing.T, v podvolumes.Volume, path string) podvolumes.Volume {
		t.Helper()
		e := diskprobe.New().Inspect(t.Context(), path)
		testkit.Must(t, e.Err)
		v.Dir, v.HostPath, v.PV = "pv-1", path, &v1.PersistentVolume{}
		v.PV.Annotations = map[string]string{diskprobe.Annotation: e.Identity.String()}
		return v
	}
	given := func(t *testing.T, h *Host, pod types.UID, v podvolumes.Volume) string {
		t.Helper()
		path, err := setUpFor(t, h, pod, v)
		testkit.Must(t, err)
		return path
	}
	refused := func(t *testing.T, h *Host, pod types.UID, v podvolumes.Volume) {
		t.Helper()
		if _, err := setUpFor(t, h, pod, v); err == nil || !strings.Contains(err.Error(), "put the volume back") {
			t.Fatalf("got %v, want an error", err)
		}
	}

	t.Run("mount point", func(t *testing.T) {
		h, dir := newHost(t), t.TempDir()
		disktest.Tmpfs(t, dir)
		v := provisioned(t, volume(podvolumes.Local), dir)
		disktest.Unmount(t, dir)
		refused(t, h, uid, v)
		disktest.Tmpfs(t, dir) // as after a reboot
		given(t, h, uid, v)
		testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
	})
	t.Run("device to format", func(t *testing.T) {
		interrupted, wrong, h, link := disktest.Loop(t, 16<<20), disktest.Loop(t, 16<<20), newHost(t), t.TempDir()+"/disk"
		disktest.Link(t, interrupted.Path, link)
		v := provisioned(t, volume(podvolumes.Local), link)
		disktest.Link(t, wrong.Path, link)
		refused(t, h, uid, v)

		disktest.Mkfs(t, "ext4", interrupted.Path)
		interrupted.Grow(32 << 20)
		interrupted.Reattach()
		disktest.Link(t, interrupted.Path, link)
		given(t, h, uid, v)
		testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
	})
	t.Run("another filesystem", func(t *testing.T) {
		device, h := disktest.Loop(t, 16<<20), newHost(t)
		disktest.Mkfs(t, "ext4", device.Path)
		v := provisioned(t, volume(podvolumes.Local), device.Path)
		v.PV.Annotations[localvolume.AnnFilesystemUUID] = diskprobe.New().Inspect(t.Context(), device.Path).Identity.FilesystemUUID
		given(t, h, uid, v)
		testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))

		for _, change := range [][]string{{"mkfs.ext4", "-qF"}, {"blkdiscard", "--force", "--zeroout"}} {
			disktest.Run(t, change[0], append(change[1:], device.Path)...)
			_, err := setUpFor(t, h, uid, v)
			remedy := regexp.MustCompile(localvolume.AnnFilesystemUUID + `=([0-9a-f-]*),`).FindStringSubmatch(fmt.Sprint(err))
			if remedy == nil {
				t.Fatalf("after %s: got %v, want an error with the remedy", change[0], err)
			}
			v.PV.Annotations[localvolume.AnnFilesystemUUID] = remedy[1]
			given(t, h, uid, v)
			testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
		}
	})
	t.Run("another claim's filesystem", func(t *testing.T) {
		device, h, records := disktest.Loop(t, 16<<20), newHost(t), t.TempDir()
		disktest.Mkfs(t, "ext4", device.Path)
		// In an earlier boot, neither disk had a serial number, and that of this PV was blank.
		blank := diskprobe.Identity{Kind: diskprobe.Block, Boot: "earlier"}
		used := blank
		used.FilesystemUUID = diskprobe.New().Inspect(t.Context(), device.Path).Identity.FilesystemUUID
		testkit.WriteFile(t, records+"/"+localvolume.RecordsDir+"/a.json",
			fmt.Sprintf(`{"version": 1, "phase": "Used", "claimUID": "other", "pvUID": "other", "identity": %s}`, used))

		for _, v := range []podvolumes.Volume{volume(podvolumes.Local), raw("pv-1", device.Path)} {
			v = provisioned(t, v, device.Path)
			v.PV.Annotations = map[string]string{diskprobe.Annotation: blank.String(), localvolume.AnnRecords: records}
			v.PV.Spec.Local = &v1.LocalVolumeSource{Path: device.Path}
			if _, err := setUpFor(t, h, uid, v); err == nil || !strings.Contains(err.Error(), "another claim's data") {
				t.Errorf("raw: %t: got %v, want an error that names the data", v.Block, err)
			}
		}
	})
	t.Run("raw device without a serial number", func(t *testing.T) {
		own, wrong, h, link := disktest.Loop(t, 1<<20), disktest.Loop(t, 1<<20), newHost(t), t.TempDir()+"/disk"
		attach := func(d *disktest.Device) {
			d.ReattachWithoutSerial()
			disktest.Link(t, d.Path, link)
		}
		attach(own)
		v := provisioned(t, raw("pv-1", link), link)
		attach(wrong)
		refused(t, h, uid, v)
		own.Grow(2 << 20)
		attach(own)
		given(t, h, uid, v)
	})
	t.Run("raw device", func(t *testing.T) {
		interrupted, wrong, h, link := disktest.Loop(t, 1<<20), disktest.Loop(t, 1<<20), newHost(t), t.TempDir()+"/disk"
		disktest.Link(t, interrupted.Path, link)
		v := provisioned(t, raw("pv-1", link), link)
		given(t, h, uid, v)
		disktest.Link(t, wrong.Path, link)
		refused(t, h, other, v)
		if got, err := os.Readlink(given(t, h, uid, v)); got != interrupted.Path {
			t.Errorf("the running pod's device: got %s, %v, want %s", got, err, interrupted.Path)
		}
		disktest.Link(t, wrong.Path, h.layout.Volume(uid, v.ID)) // as after a reboot that swapped the device names
		refused(t, h, uid, v)
		v.PV.Annotations[localvolume.AnnSkipIdentityCheck] = "true"
		given(t, h, uid, v)
	})
}
