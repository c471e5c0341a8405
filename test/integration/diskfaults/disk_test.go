//go:build full

package diskfaults

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

const diskSize = 4 << 20

// A disk is a loop device that is offered raw, or a directory of the ext4 on one.
type disk struct {
	*disktest.Device
	name    string
	serial  string
	home    string // where its filesystem is always mounted; empty if it is raw
	foreign bool   // it was never meant for the provisioner
	// borrowed is the data that was put on it outside the provisioner's claims, and must be kept.
	borrowed string
}

func (d *disk) share() string { return filepath.Join(d.home, "share") }

func (m *machine) filesystem(dir string, size int64) *disktest.Device {
	d := disktest.LoopIn(m.t, m.Dir, size)
	disktest.Mkfs(m.t, "ext4", d.Path)
	disktest.Mount(m.t, d.Path, dir, "ext4")
	return d
}

func (m *machine) newDisk(kind diskprobe.Kind) *disk {
	d := &disk{name: fmt.Sprint(kind, len(m.disks))}
	if kind == diskprobe.Block {
		d.Device = disktest.LoopIn(m.t, m.Dir, diskSize)
	} else {
		d.home = filepath.Join(m.Dir, d.name)
		d.Device = m.filesystem(d.home, diskSize)
		m.must(os.Mkdir(d.share(), 0o755))
		m.sync(d)
	}
	e := diskprobe.New().Inspect(m.t.Context(), d.Path)
	m.must(e.Err)
	d.serial = e.Identity.Serial
	m.disks = append(m.disks, d)
	return d
}

// diskOf returns the disk that pv was created for, regardless of where its path leads.
func (m *machine) diskOf(pv *v1.PersistentVolume) *disk {
	id, err := diskprobe.ParseIdentity(pv.Annotations[localpv.AnnIdentity])
	m.must(err)
	for _, d := range m.disks {
		if d.serial == id.Serial {
			return d
		}
	}
	m.t.Fatalf("%s is of no disk of this machine: %v", pv.Name, id)
	return nil
}

// plug puts d at path in place of what is there, and returns path.
func (m *machine) plug(d *disk, path string) string {
	if old := m.slots[path]; old == nil || old.home != "" || d.home != "" { // a link changes in one step
		m.unplug(path)
		if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
			m.must(err)
		}
	}
	m.log.printf("plug %s at %s", d.name, path)
	if m.slots[path] = d; d.home == "" {
		disktest.Link(m.t, d.Path, path)
	} else {
		disktest.Bind(m.t, d.share(), path)
	}
	return path
}

// unplug removes the link at path, or unmounts it and leaves the bare directory.
func (m *machine) unplug(path string) {
	d := m.slots[path]
	if d == nil {
		return
	}
	m.log.printf("unplug %s from %s", d.name, path)
	if delete(m.slots, path); d.home == "" {
		m.must(os.Remove(path))
	} else {
		m.must(unix.Unmount(path, unix.MNT_DETACH))
	}
}

// write durably writes the data of pv's claim to d. On a raw device it writes to the middle, which
// a probe does not read.
func (m *machine) write(d *disk, pv *v1.PersistentVolume) {
	m.log.printf("write to %s", d.name)
	if d.home == "" {
		file, err := os.OpenFile(d.Path, os.O_WRONLY, 0)
		m.must(err)
		_, err = file.WriteAt([]byte(pv.UID), diskSize/2+12345)
		m.must(errors.Join(err, file.Sync(), file.Close()))
		return
	}
	m.must(os.MkdirAll(d.share()+"/a/b", 0o755))
	m.must(os.WriteFile(d.share()+"/a/b/data", []byte(pv.UID), 0o600))
	m.sync(d)
}

func (m *machine) sync(d *disk) {
	dir, err := os.Open(d.home)
	m.must(err)
	m.must(errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()))
}

// read returns all that a claim could read on d: "" if it is clean.
func (m *machine) read(d *disk) string {
	if d.home == "" {
		return m.readDevice(d)
	}
	if data, err := os.ReadFile(d.share() + "/a/b/data"); err == nil {
		return string(data)
	}
	left, err := os.ReadDir(d.share())
	m.must(err)
	if len(left) > 0 {
		return fmt.Sprint(left)
	}
	return ""
}

// readDevice returns the bytes of d without the stretches of zeros around them.
func (m *machine) readDevice(d *disk) string {
	file, err := os.Open(d.Backing)
	m.must(err)
	defer file.Close()
	var data []byte
	chunk := make([]byte, 64<<10)
	for range diskSize / len(chunk) {
		_, err := io.ReadFull(file, chunk)
		m.must(err)
		if bytes.Count(chunk, []byte{0}) < len(chunk) {
			data = append(data, bytes.Trim(chunk, "\x00")...)
		}
	}
	return string(data)
}

func (m *machine) wantData(d *disk, want string) {
	m.t.Helper()
	if got := m.read(d); got != want {
		m.t.Fatalf("%s holds %.80q, want %.80q", d.name, got, want)
	}
}

func (m *machine) image(d *disktest.Device) []byte {
	data, err := os.ReadFile(d.Backing)
	m.must(err)
	return data
}

// reboot cuts the power: the provisioner dies, filesystems lose what had not reached
// their devices, every device gets another name, and the kernel another boot ID.
func (m *machine) reboot() {
	m.crash()
	m.log.printf("reboot")
	slots := maps.Clone(m.slots)
	for path := range slots {
		m.unplug(path)
	}
	m.cutPower(m.state, filepath.Join(m.Dir, "state"))
	for _, d := range m.disks {
		if d.home == "" {
			d.Reattach()
		} else {
			m.cutPower(d.Device, d.home)
		}
	}
	const bootID = "/proc/sys/kernel/random/boot_id" // as this test's mount namespace sees it
	id := rand.Text()
	m.must(os.WriteFile(filepath.Join(m.Dir, id), []byte(id), 0o644))
	m.must(unix.Mount(filepath.Join(m.Dir, id), bootID, "", unix.MS_BIND, ""))
	m.t.Cleanup(func() { m.must(unix.Unmount(bootID, unix.MNT_DETACH)) })
	for path, d := range slots {
		m.plug(d, path)
	}
}

// cutPower mounts a filesystem again from what its device held before it was unmounted.
func (m *machine) cutPower(d *disktest.Device, dir string) {
	image := m.image(d)
	for again := m.image(d); !bytes.Equal(image, again); again = m.image(d) {
		image = again // the kernel was writing
	}
	disktest.Unmount(m.t, dir)
	m.must(os.WriteFile(d.Backing, image, 0o600))
	d.Reattach()
	disktest.Mount(m.t, d.Path, dir, "ext4")
}
