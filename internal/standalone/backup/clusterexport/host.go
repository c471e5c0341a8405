package clusterexport

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// FindImageFiles returns the names of the PersistentVolumes among objects that are image files.
func FindImageFiles(objects []*object) sets.Set[string] {
	names := sets.New[string]()
	for _, obj := range objects {
		path := field(obj, "spec", "local", "path")
		if kindOf(obj) != kindVolume || dirpool.VolumeAt(path) == "" {
			continue
		}
		// The node reports an unreadable record as a problem, which becomes a note.
		pool, name := dirpool.At(path)
		if record, err := pool.Record(name); err == nil && record.Limit == dirpool.ImageFile {
			names.Insert(obj.GetName())
		}
	}
	return names
}

// CheckMount returns an error if pv, a local volume, was exported and a pod of another kubelet on
// this host has it. Stopping that kubelet leaves its pods running, and two instances of a database
// on one directory corrupt it. podsDir is that of the node's own kubelet.
func (r Record) CheckMount(pv *corev1.PersistentVolume, podsDir string) error {
	if !metav1.HasAnnotation(pv.ObjectMeta, exportedAnnotation) && !r.lostProtection(pv) {
		return nil
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return fmt.Errorf("check that no cluster uses it: %w", err)
	}
	for _, m := range mounts {
		pod := podOfMount(m.Mountpoint, pv.Name)
		if pod == "" {
			continue
		}
		// The node's own mounts can appear under other paths too, so they are recognized by the UID.
		if _, err := os.Lstat(filepath.Join(podsDir, pod)); err != nil && sameStorage(localpv.Path(pv), m.Mountpoint) {
			return fmt.Errorf("it was exported, and a pod of the cluster has it mounted at %s: drain this host in the cluster first", m.Mountpoint)
		}
	}
	return nil
}

// podOfMount returns the UID of the pod for which a kubelet has mounted the local volume with that
// name at a path, or "".
func podOfMount(path, volume string) string {
	if pod, ok := strings.CutSuffix(path, "/volumes/kubernetes.io~local-volume/"+volume); ok {
		return filepath.Base(pod)
	}
	if strings.HasSuffix(filepath.Dir(path), "local-volume/volumeDevices/"+volume) {
		return filepath.Base(path)
	}
	return ""
}

// sameStorage reports whether mountPoint shows the directory or device at path, or a filesystem on
// that device. A copy of the node has volumes of the same names with other data.
func sameStorage(path, mountPoint string) bool {
	var volume, mounted unix.Stat_t
	if unix.Stat(path, &volume) != nil || unix.Stat(mountPoint, &mounted) != nil {
		return false
	}
	if volume.Mode&unix.S_IFMT == unix.S_IFBLK {
		return volume.Rdev == mounted.Dev || volume.Rdev == mounted.Rdev
	}
	return volume.Dev == mounted.Dev && volume.Ino == mounted.Ino
}
