package localvolume

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

func TestCheckFilesystem(t *testing.T) {
	disk := func(serial, boot, uuid string) diskprobe.Identity {
		return diskprobe.Identity{Kind: diskprobe.Block, Serial: serial, Boot: boot, Sequence: "1", FilesystemUUID: uuid}
	}
	zram := func(boot, uuid string) diskprobe.Identity {
		id := disk("", boot, uuid)
		id.Volatile = true
		return id
	}
	for name, test := range map[string]struct {
		annotation      *string
		raw             bool
		recorded, found diskprobe.Identity
		wantErr         bool
	}{
		"after a reboot":                      {new("a"), false, disk("", "1", "a"), disk("", "2", "a"), false},
		"disks have changed places":           {new("a"), false, disk("", "1", "a"), disk("", "2", "b"), true},
		"a blank disk has taken the place":    {new("a"), false, disk("", "1", "a"), disk("", "2", ""), true},
		"formatted again":                     {new("a"), false, disk("s", "1", "b"), disk("s", "1", "b"), true},
		"the new UUID is accepted":            {new("b"), false, disk("", "1", "a"), disk("", "2", "b"), false},
		"the blank disk is accepted":          {new(""), false, disk("", "1", "a"), disk("", "2", ""), false},
		"not formatted yet":                   {nil, false, disk("", "1", ""), disk("", "2", ""), false},
		"formatted, and not yet recorded":     {nil, false, disk("", "1", ""), disk("", "2", "a"), false},
		"an earlier PV, with another disk":    {nil, false, disk("", "1", "a"), disk("", "2", "b"), true},
		"an earlier PV, with its own disk":    {nil, false, disk("s", "1", "a"), disk("s", "2", "b"), false},
		"a raw device that its pod formats":   {nil, true, disk("", "1", "a"), disk("", "2", "b"), false},
		"a disk in memory is blank at a boot": {nil, false, zram("1", "a"), zram("2", ""), false},
	} {
		pv := &v1.PersistentVolume{}
		if test.annotation != nil {
			pv.Annotations = map[string]string{AnnFilesystemUUID: *test.annotation}
		}
		if test.raw {
			pv.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
		}
		if err := checkFilesystem(pv, test.recorded, test.found); (err != nil) != test.wantErr {
			t.Errorf("%s: got %v, want an error: %v", name, err, test.wantErr)
		}
	}
}

// An operator has removed the claimRef of a retained PV, and another claim has bound it.
func TestCheckFilesystemForNextClaim(t *testing.T) {
	pv := &v1.PersistentVolume{}
	pv.Annotations = map[string]string{AnnFilesystemUUID: "a", AnnLastClaim: "first"}
	pv.Spec.ClaimRef = &v1.ObjectReference{UID: "second"}
	recorded := diskprobe.Identity{Kind: diskprobe.Block, Boot: "1", Sequence: "1", FilesystemUUID: "a"}

	erased := diskprobe.Identity{Kind: diskprobe.Block, Boot: "1", Sequence: "1"}
	if err := checkFilesystem(pv, recorded, erased); err != nil {
		t.Errorf("the disk was erased: got %v", err)
	}
	other := diskprobe.Identity{Kind: diskprobe.Block, Boot: "2", Sequence: "1", FilesystemUUID: "b"}
	if err := checkFilesystem(pv, recorded, other); err == nil {
		t.Error("disks have changed places: got no error")
	}
}

// A free disk and a bound one, both without serial numbers, may have changed places.
func TestCheckOwner(t *testing.T) {
	disk := func(boot, sequence, uuid string) diskprobe.Identity {
		return diskprobe.Identity{Kind: diskprobe.Block, Boot: boot, Sequence: sequence, FilesystemUUID: uuid}
	}
	pv := &v1.PersistentVolume{}
	pv.UID, pv.Spec.ClaimRef = "pv", &v1.ObjectReference{UID: "new"}
	own := func(id diskprobe.Identity) DiskRecord { return DiskRecord{PVUID: "pv", Identity: id} }
	used := func(claim types.UID, id diskprobe.Identity) DiskRecord {
		return DiskRecord{Phase: PhaseUsed, ClaimUID: claim, Identity: id}
	}
	blank, other := own(disk("1", "1", "")), used("old", disk("1", "2", "a"))

	for name, test := range map[string]struct {
		found   diskprobe.Identity
		records []DiskRecord
		wantErr bool
	}{
		"at a reboot":                        {disk("2", "1", "a"), []DiskRecord{blank, other}, true},
		"when they were attached again":      {disk("1", "3", "a"), []DiskRecord{blank, other}, true},
		"its own disk, still blank":          {disk("2", "1", ""), []DiskRecord{blank, other}, false},
		"formatted, and not yet recorded":    {disk("2", "1", "b"), []DiskRecord{blank, other}, false},
		"recorded as exposed to some claim":  {disk("2", "1", ""), []DiskRecord{blank, used("", disk("2", "1", ""))}, false},
		"a clone of the other claim's disk":  {disk("2", "1", "a"), []DiskRecord{other, own(disk("1", "1", "a"))}, false},
		"its claim's disk, under an old PV":  {disk("2", "1", "a"), []DiskRecord{used("new", disk("1", "1", "a"))}, false},
		"upstream's provisioner, no records": {disk("2", "1", "a"), nil, false},
	} {
		if err := checkOwner(pv, test.found, test.records); (err != nil) != test.wantErr {
			t.Errorf("%s: got %v, want an error: %v", name, err, test.wantErr)
		}
	}
}
