package blockdev

import (
	"bytes"
	"testing"
)

// gptDisk has two partitions, of which the second has a GUID.
func gptDisk(sector int) []byte {
	disk := make([]byte, 3*sector)
	copy(disk[sector:], "EFI PART")
	disk[sector+72], disk[sector+80], disk[sector+84] = 2, 2, 128
	copy(disk[2*sector+128+16:], "\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b")
	return disk
}

func TestPartitionUUID(t *testing.T) {
	for _, sector := range []int{512, 4096} {
		disk := gptDisk(sector)
		for partition, want := range map[int]string{1: "", 2: "c12a7328-f81f-11d2-ba4b-00a0c93ec93b", 3: ""} {
			if got, err := PartitionUUID(bytes.NewReader(disk), int64(len(disk)), partition); got != want || err != nil {
				t.Errorf("partition %d, sectors of %d: got %q, %v, want %q", partition, sector, got, err, want)
			}
		}
	}
}

func FuzzUUIDs(f *testing.F) {
	f.Add(gptDisk(512), 2)
	f.Add([]byte("XFSB"), -1)
	f.Fuzz(func(t *testing.T, disk []byte, partition int) {
		if _, err := PartitionUUID(bytes.NewReader(disk), int64(len(disk)), partition); err != nil {
			t.Errorf("read outside of the disk: %v", err)
		}
		if _, err := FilesystemUUID(bytes.NewReader(disk), int64(len(disk))); err != nil {
			t.Errorf("read outside of the disk: %v", err)
		}
	})
}
