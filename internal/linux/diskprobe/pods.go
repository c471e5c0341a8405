package diskprobe

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// localPlugin is the directory name under which a kubelet sets up local PersistentVolumes.
const localPlugin = "kubernetes.io~local-volume"

// podVolumes are the volumes that the kubelet has set up for pods. Holdfast's kubelet and
// upstream's both create these entries before a pod's first container starts, and remove them
// after its last one has stopped, regardless of whether the pod still exists in the API:
//
//	<pod UID>/volumes/<plugin>/<PV>        the mount point of a filesystem volume
//	<pod UID>/volumeDevices/<plugin>/<PV>  a link to the device of a raw block volume
type podVolumes struct {
	visible  bool              // whether the pods directory could be read
	byDevice map[uint64]string // device number to pod UID
	byPV     map[string]string // name of a local PV to pod UID
}

// CheckPodsDir returns an error if the kubelet's pods directory cannot be read. Pods that use a
// volume are then detected only through mounts and loop devices that this process can see.
func (inv *Inventory) CheckPodsDir() error {
	_, err := inv.newView().listPods(inv.podsDir)
	return err
}

// listPods lists the kubelet's pods directory. The error matches fs.ErrNotExist if dir is missing, or is
// evidently not the directory that the kubelet uses.
func (v *view) listPods(dir string) ([]os.DirEntry, error) {
	pods, err := os.ReadDir(dir)
	if err != nil || len(pods) > 0 {
		return pods, err
	}
	// If the provisioner runs in a pod, the real directory contains at least that pod. An empty bind
	// mount is therefore a directory that was only created for the provisioner's hostPath volume.
	if table, err := v.mounts(); err == nil && table.byPoint[dir] != nil && table.byPoint[dir].root != "/" {
		return nil, fmt.Errorf("%s is an empty bind mount, so the kubelet's directory is elsewhere: %w", dir, fs.ErrNotExist)
	}
	return nil, nil
}

// readPodVolumes returns an error only if dir is visible but cannot be read completely.
func (v *view) readPodVolumes(dir string) (podVolumes, error) {
	pods, err := v.listPods(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return podVolumes{}, nil
	}
	found := podVolumes{visible: true, byDevice: map[uint64]string{}, byPV: map[string]string{}}
	errs := []error{err}
	list := func(elem ...string) []os.DirEntry {
		entries, err := os.ReadDir(filepath.Join(dir, filepath.Join(elem...)))
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) {
			errs = append(errs, err)
		}
		return entries
	}
	for _, pod := range pods {
		uid := pod.Name()
		for _, volume := range list(uid, "volumes", localPlugin) {
			found.byPV[volume.Name()] = uid
		}
		for _, plugin := range list(uid, "volumeDevices") {
			for _, link := range list(uid, "volumeDevices", plugin.Name()) {
				if plugin.Name() == localPlugin {
					found.byPV[link.Name()] = uid
				}
				var stat unix.Stat_t
				err := unix.Stat(filepath.Join(dir, uid, "volumeDevices", plugin.Name(), link.Name()), &stat)
				if err == nil && stat.Mode&unix.S_IFMT == unix.S_IFBLK {
					found.byDevice[stat.Rdev] = uid
				}
			}
		}
	}

	if err := errors.Join(errs...); err != nil {
		return podVolumes{}, fmt.Errorf("list the volumes of pods: %w", err)
	}
	return found, nil
}

// containerHazards returns the uses of m that only the mount namespaces of other processes show:
// a hostPath volume, or a container that outlived the kubelet's mount. Copies of the mounts in
// known are ignored, because every container that mounts a parent directory has them.
func containerHazards(m *mount, known []*mountTable) hazards {
	locations := map[location]bool{}
	for _, table := range known {
		for _, other := range table.bySuperblock[m.superblock] {
			locations[other.location()] = true
		}
	}

	own, _ := os.Readlink("/proc/self/ns/mnt")
	seen := map[string]bool{own: true, "": true}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is well-formed
	var found hazards
	for _, process := range processes {
		namespace, _ := os.Readlink(process + "/ns/mnt")
		if seen[namespace] {
			continue
		}
		table, err := readMounts(process + "/mountinfo")
		if err != nil {
			continue // the process has exited
		}
		seen[namespace] = true
		for _, other := range table.bySuperblock[m.superblock] {
			if contains(m.root, other.root) && other.parent != nil && !locations[other.location()] {
				found.addPodf("process %s has it mounted on %q", filepath.Base(process), other.point)
			}
		}
	}
	return found
}
