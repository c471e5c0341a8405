package diskprobe

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBusAddress(t *testing.T) {
	const pci = "pci0000:00/0000:00:04.0/"
	for want, test := range map[string]struct {
		disks []string // the directories of one disk, for different orders of probing
		files map[string]string
	}{
		"pci-0000:00:04.0": {disks: []string{pci + "virtio1/block/vda", pci + "virtio3/block/vdc"}},
		"pci-0000:05:00.0": {disks: []string{pci + "0000:05:00.0/virtio1/block/vda"}},
		"pci-0000:00:04.0-scsi-0-0:1:2": {disks: []string{
			pci + "virtio1/host0/target0:0:1/0:0:1:2/block/sda", pci + "virtio2/host6/target6:0:1/6:0:1:2/block/sdb",
		}},
		"pci-0000:00:04.0-scsi-1-0:0:0": {
			disks: []string{pci + "host10/target10:0:0/10:0:0:0/block/sda"},
			files: map[string]string{pci + "host9/uevent": "", pci + "host11/uevent": ""},
		},
		"pci-0000:00:04.0-ata-2-scsi-0-0:0:0": {
			disks: []string{pci + "ata2/host1/target1:0:0/1:0:0:0/block/sda", pci + "ata8/host7/target7:0:0/7:0:0:0/block/sdb"},
			files: map[string]string{pci + "ata2/ata_port/ata2/port_no": "2\n", pci + "ata8/ata_port/ata8/port_no": "2\n"},
		},
		"pci-0000:00:04.0-usb-1.3:1.0-scsi-0-0:0:0": {disks: []string{
			pci + "usb2/2-1/2-1.3/2-1.3:1.0/host4/target4:0:0/4:0:0:0/block/sda", pci + "usb4/4-1/4-1.3/4-1.3:1.0/host0/target0:0:0/0:0:0:0/block/sdb",
		}},
		"pci-0000:00:04.0-nvme-2": {
			disks: []string{pci + "nvme/nvme0/nvme0n2", pci + "nvme/nvme1/nvme1n1"},
			files: map[string]string{pci + "nvme/nvme0/nvme0n2/nsid": "2\n", pci + "nvme/nvme1/nvme1n1/nsid": "2\n"},
		},
		"platform-a003e00.virtio_mmio": {disks: []string{"platform/a003e00.virtio_mmio/virtio0/block/vda"}},
		"vbd-51728":                    {disks: []string{"vbd-51728/block/xvdb"}},
		"": {disks: []string{
			"virtual/block/nbd0",
			"platform/host3/session1/target3:0:0/3:0:0:1/block/sda",
			pci + "host0/port-0:1/end_device-0:1/target0:0:1/0:0:1:0/block/sda",
		}},
	} {
		for _, disk := range test.disks {
			devices := t.TempDir()
			testkit.Must(t, os.MkdirAll(filepath.Join(devices, disk), 0o755))
			for name, text := range test.files {
				testkit.WriteFile(t, filepath.Join(devices, name), text)
			}
			if got := busAddress(devices, filepath.Join(devices, disk)); got != want {
				t.Errorf("%s: got %q, want %q", disk, got, want)
			}
		}
	}
}

func TestUSBBus(t *testing.T) {
	controller := t.TempDir()
	at := func(hub, version string) Identity {
		testkit.WriteFile(t, filepath.Join(controller, hub, "version"), version)
		return Identity{Kind: Block, Address: "usb-1:1.0", Bus: usbBus(filepath.Join(controller, hub, "port/block/sda"))}
	}
	recorded := at("usb2", " 3.00\n")
	if recorded.InPlace(at("usb1", " 2.00\n")) {
		t.Error("port 1 of the USB 2 hub counts as port 1 of the USB 3 hub")
	}
	if !recorded.InPlace(at("usb4", " 3.10\n")) {
		t.Error("the address depends on the hub's number or minor version")
	}
	stored := recorded
	stored.Bus = ""
	if !stored.InPlace(recorded) {
		t.Error("an identity without a bus is no longer in place")
	}
}
