package disktest

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// PodWithDevice creates what a kubelet keeps in its pods directory while a pod uses the raw block
// volume pv at device. stop removes it.
func PodWithDevice(t testing.TB, podsDir, uid, pv, device string) (stop func()) {
	t.Helper()
	dir := filepath.Join(podsDir, uid, "volumeDevices/kubernetes.io~local-volume")
	testkit.Must(t, os.MkdirAll(dir, 0o750))
	testkit.Must(t, os.Symlink(device, filepath.Join(dir, pv)))
	return func() { testkit.Must(t, os.RemoveAll(filepath.Join(podsDir, uid))) }
}

// PodWithMount is like PodWithDevice for a filesystem volume at the directory source.
func PodWithMount(t testing.TB, podsDir, uid, pv, source string) (stop func()) {
	t.Helper()
	dir := filepath.Join(podsDir, uid, "volumes/kubernetes.io~local-volume", pv)
	Bind(t, source, dir)
	return func() {
		testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH))
		testkit.Must(t, os.RemoveAll(filepath.Join(podsDir, uid)))
	}
}
