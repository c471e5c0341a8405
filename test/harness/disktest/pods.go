package disktest

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// PodWithDevice creates what a kubelet keeps in its pods directory while a pod uses the raw block
// volume pv at device. stop removes it.
func PodWithDevice(t testing.TB, podsDir, uid, pv, device string) (stop func()) {
	t.Helper()
	dir := filepath.Join(podsDir, uid, "volumeDevices/kubernetes.io~local-volume")
	must(t, os.MkdirAll(dir, 0o750))
	must(t, os.Symlink(device, filepath.Join(dir, pv)))
	return func() { must(t, os.RemoveAll(filepath.Join(podsDir, uid))) }
}

// PodWithMount is like PodWithDevice for a filesystem volume at the directory source.
func PodWithMount(t testing.TB, podsDir, uid, pv, source string) (stop func()) {
	t.Helper()
	dir := filepath.Join(podsDir, uid, "volumes/kubernetes.io~local-volume", pv)
	Bind(t, source, dir)
	return func() {
		must(t, unix.Unmount(dir, unix.MNT_DETACH))
		must(t, os.RemoveAll(filepath.Join(podsDir, uid)))
	}
}
