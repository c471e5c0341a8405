package diskprobe

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// How a failure shows depends on the kernel, so each case accepts an entry that is read-only or has EIO.
func TestFailedFilesystem(t *testing.T) {
	shutDown := func(t *testing.T, _ *disktest.Device, dir string) { disktest.ShutDown(t, dir) }
	for name, test := range map[string]struct {
		fsType string
		fail   func(t *testing.T, d *disktest.Device, dir string)
	}{
		"ext4 has an error": {"ext4", func(t *testing.T, d *disktest.Device, dir string) {
			testkit.Must(t, unix.Mount("", dir, "", unix.MS_REMOUNT, "errors=remount-ro"))
			testkit.Must(t, os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(d.Path), "trigger_fs_error"), []byte("test"), 0))
		}},
		"ext4 is shut down": {"ext4", shutDown},
		"xfs is shut down":  {"xfs", shutDown},
		"btrfs cannot write": {"btrfs", func(t *testing.T, d *disktest.Device, dir string) {
			testkit.Must(t, os.Mkdir(dir+"/new", 0o700))
			d.Grow(0)
			f, err := os.Open(dir)
			testkit.Must(t, err)
			defer f.Close()
			if err := unix.Syncfs(int(f.Fd())); err == nil {
				t.Fatal("a broken disk has accepted a write")
			}
			d.Grow(320 * mib) // only the filesystem remembers the error
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.Need(t, "root", "loop", "mkfs."+test.fsType)
			dir := t.TempDir()
			device := mountedLoop(t, test.fsType, dir+"/disk")
			inv := slowHostInventory()
			scan := func() Entry {
				entries, err := inv.Scan(t.Context(), dir, nil)
				testkit.Must(t, err)
				return entries[0]
			}
			if e := scan(); e.Err != nil || e.ReadOnly {
				t.Fatalf("before the failure: error %v, read-only %v", e.Err, e.ReadOnly)
			}

			// The same disk is also offered as a device, whose filesystem a pod has mounted.
			ofPod := t.TempDir() + "/volumes/kubernetes.io~local-volume/pv"
			testkit.Must(t, os.MkdirAll(ofPod, 0o755))
			testkit.Must(t, unix.Mount(dir+"/disk", ofPod, "", unix.MS_BIND, ""))
			t.Cleanup(func() { testkit.Must(t, unix.Unmount(ofPod, unix.MNT_DETACH)) })
			if e := inv.Inspect(t.Context(), device.Path); e.Err != nil || e.FilesystemFailed {
				t.Fatalf("the device before the failure: error %v, failed %v", e.Err, e.FilesystemFailed)
			}

			test.fail(t, device, dir+"/disk")
			testkit.Eventually(t, "the failure shows for the device", func() error {
				if e := inv.Inspect(t.Context(), device.Path); !e.FilesystemFailed {
					return errors.Join(errors.New("its filesystem has not failed"), e.Err)
				}
				return nil
			})
			testkit.Eventually(t, "the failure shows", func() error {
				if e := scan(); !e.ReadOnly && !errors.Is(e.Err, unix.EIO) {
					return errors.Join(errors.New("the entry is writable"), e.Err)
				}
				return nil
			})
		})
	}
}

// On Linux 5.15 and 6.1 this check is the only sign of a failed ext4. It works on every kernel.
func TestAbortedJournal(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	dir := t.TempDir() + "/disk"
	device := mountedLoop(t, "ext4", dir)
	number := New().Inspect(t.Context(), device.Path).Identity.Device
	sysfsDir := filepath.Join("/sys/fs/ext4", filepath.Base(device.Path))
	var journals journalCheck
	for i, test := range []struct {
		option  string
		aborted bool
	}{{"errors=continue", false}, {"errors=remount-ro", true}} {
		testkit.Must(t, unix.Mount("", dir, "", unix.MS_REMOUNT, test.option))
		testkit.Must(t, os.WriteFile(sysfsDir+"/trigger_fs_error", []byte("test"), 0))
		testkit.Eventually(t, "the error is counted", func() error {
			if count := readLine(sysfsDir + "/errors_count"); count == strconv.Itoa(i) {
				return errors.New("the count is still " + count)
			}
			return nil
		})
		if got := journals.isAborted(number, dir); got != test.aborted {
			t.Errorf("after an error with %s: got %t, want %t", test.option, got, test.aborted)
		}
	}
}
