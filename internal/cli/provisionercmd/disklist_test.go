package provisionercmd

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func sampleDisks() []DiskRow {
	device := func(number, partOf uint64) diskprobe.Identity {
		return diskprobe.Identity{Kind: diskprobe.Block, Device: number, Disk: partOf}
	}
	disk := func(name string, id diskprobe.Identity, state diskprobe.DiskState) diskprobe.Disk {
		return diskprobe.Disk{Name: name, Path: "/dev/" + name, Size: 1 << 30, Identity: id, State: state}
	}
	bound := func(name, path string) (pv corev1.PersistentVolume) {
		pv.Name, pv.Spec.Local = name, &corev1.LocalVolumeSource{Path: path}
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "ns", Name: name, UID: "1"}
		return pv
	}
	return joinDisks(
		[]diskprobe.Disk{
			disk("sda", device(1, 0), diskprobe.DiskSystem),
			disk("sdb", device(2, 0), diskprobe.DiskForeign),
			disk("sdc", device(3, 0), diskprobe.DiskForeign),
			disk("sdc1", device(4, 3), diskprobe.DiskForeign),
			disk("sdd", device(5, 0), diskprobe.DiskForeign),
		},
		[]lifecycle.Status{
			{Class: "ssd", Path: "/mnt/one", Identity: device(2, 0), Bytes: 1 << 30, PV: "pv-1", State: lifecycle.StateCleaning, Progress: "zero 40%"},
			{Class: "ssd", Path: "/mnt/two", State: lifecycle.StateVanished},
			{Class: "dir", Path: "/v/pvc-1/data", State: lifecycle.StateHeld},
			{Class: "dir", Path: "/v/pvc-2/data", State: lifecycle.StateHeld},
		},
		[]corev1.PersistentVolume{bound("pv-1", "/mnt/one"), bound("sdd", "/by-id/c"), bound("old", "/v/pvc-2/data"), {}},
		func(path string) diskprobe.Entry {
			return map[string]diskprobe.Entry{"/by-id/c": {Identity: device(3, 0)}}[path]
		},
	)
}

func TestJoin(t *testing.T) {
	const want = `NAME            SIZE    STATE      CLASS   CLAIM    USED   WHY
sda             1.0Gi   system     -       -        -      -
sdb             1.0Gi   cleaning   ssd     -        -      zero 40%
sdc             0       bound      -       ns/sdd   -      PersistentVolume sdd is not the provisioner's
sdc1            1.0Gi   in use     -       -        -      it shares its storage with /by-id/c
sdd             1.0Gi   has data   -       -        -      -
/mnt/two        0       vanished   ssd     -        -      -
pvc-1           0       has data   dir     -        -      -
pvc-2           0       in use     dir     -        -      PersistentVolume old uses it
/v/pvc-2/data   0       bound      -       ns/old   -      PersistentVolume old is not the provisioner's
`
	var got strings.Builder
	if err := printDisks(&got, sampleDisks(), cli.Table, time.Time{}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(got.String(), want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
}

func TestJSONHasTheReleasedStateNames(t *testing.T) {
	var got strings.Builder
	if err := printDisks(&got, sampleDisks(), cli.JSON, time.Time{}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(got.String(), `"state": "foreign data"`) {
		t.Errorf("got:\n%s", &got)
	}
}

func TestCheckWipe(t *testing.T) {
	for _, row := range sampleDisks() {
		if err := row.CheckWipe(); (err == nil) != (row.Name == "sdd" || row.Name == "pvc-1") {
			t.Errorf("%s, which is %s: %v", row.Name, row.State, err)
		}
	}
}

func TestFind(t *testing.T) {
	for name, want := range map[string]string{
		"sdb": "sdb", "/dev/sdb": "sdb", "/mnt/one/": "sdb", "pv-1": "sdb", "pvc-1": "pvc-1",
		"": "", "sd": "",
		"sdd": "", // a disk, and the PersistentVolume on another
	} {
		if got, err := findDisk(sampleDisks(), name); got.Name != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", name, got.Name, err, want)
		}
	}
}
