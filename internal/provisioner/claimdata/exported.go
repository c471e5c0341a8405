package claimdata

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A volume that was exported to a cluster is marked in three places. The annotation of its
// PersistentVolume is lost if an older store is restored. The record of a Directory is stored with
// its data. Config.ExportedFile covers the volumes without a record.
const (
	// AnnExported marks a PersistentVolume that a cluster may be using.
	AnnExported = "holdfast.dev/exported"

	exportFieldManager = "holdfast-export"
)

// exportedList is the content of Config.ExportedFile.
type exportedList struct {
	Volumes []types.UID `json:"volumes"`
}

func (g *Gate) readExported() (exportedList, error) {
	var list exportedList
	data, err := os.ReadFile(g.cfg.ExportedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return list, nil
	}
	if err != nil {
		return list, err
	}
	if err := json.Unmarshal(data, &list); err != nil {
		return exportedList{}, fmt.Errorf("%s is damaged: %w; remove it, and export again", g.cfg.ExportedFile, err)
	}
	return list, nil
}

// exportProblems reports a list of exported volumes that cannot be read.
func (g *Gate) exportProblems() []health.Problem {
	_, err := g.readExported()
	if err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.ExportRecordDamaged,
		Severity: health.Warning,
		File:     g.cfg.ExportedFile,
		Message:  "the list of exported volumes cannot be read, so the restore of an older backup could let the node erase a volume that a cluster uses",
		Hint:     "remove the file; if a cluster still uses volumes of this node, export again",
	}}
}

// MarkExported records that a cluster may use the PersistentVolumes with those names, and sets their
// reclaim policy to Retain, so that deleting a claim on the node cannot erase the data.
func (g *Gate) MarkExported(ctx context.Context, client typedv1.PersistentVolumeInterface, names []string) error {
	list, err := g.readExported()
	if err != nil {
		return err
	}
	var pvs []*corev1.PersistentVolume
	for _, name := range names {
		pv, err := client.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("get PersistentVolume %s: %w", name, err)
		}
		pvs = append(pvs, pv)
		if !slices.Contains(list.Volumes, pv.UID) {
			list.Volumes = append(list.Volumes, pv.UID)
		}
	}

	data, err := json.Marshal(list)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(g.cfg.ExportedFile, data, 0o600); err != nil {
		return err
	}

	for _, pv := range pvs {
		if at, ok := g.directoryOfPV(pv); ok {
			if err := updateRecord(at.pool, at.name, func(r *dirpool.Record) { r.Exported = true }); err != nil {
				return fmt.Errorf("mark PersistentVolume %s as exported: %w", pv.Name, err)
			}
		}
		if err := markAndRetain(ctx, client, pv); err != nil {
			return err
		}
	}
	return nil
}

// directoryOfPV returns the directory of a PersistentVolume, if one of the node's own pools has it.
func (g *Gate) directoryOfPV(pv *corev1.PersistentVolume) (_ poolVolume, ok bool) {
	if !onHost(pv) || dirpool.VolumeAt(localpv.Path(pv)) != pv.Name {
		return poolVolume{}, false
	}
	v := &Volume{Path: localpv.Path(pv)}
	pool := g.poolOf(v)
	ok = pool.Has(v.dirName()) && g.cfg.Owner.Check(pool) == nil
	return poolVolume{pool, v.dirName()}, ok
}

// recordOfPV returns the record of a PersistentVolume's directory, or the zero value.
func (g *Gate) recordOfPV(pv *corev1.PersistentVolume) dirpool.Record {
	at, ok := g.directoryOfPV(pv)
	if !ok {
		return dirpool.Record{}
	}
	record, _ := at.pool.Record(at.name) // the provisioner reports a damaged record
	return record
}

// IsImageFile reports whether the data of a PersistentVolume is in an image file.
func (g *Gate) IsImageFile(pv *corev1.PersistentVolume) bool {
	return g.recordOfPV(pv).Limit == dirpool.ImageFile
}

// markAndRetain annotates a PersistentVolume as exported, and sets its reclaim policy to Retain.
func markAndRetain(ctx context.Context, client typedv1.PersistentVolumeInterface, pv *corev1.PersistentVolume) error {
	patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"annotations":{%q:"true"}},"spec":{"persistentVolumeReclaimPolicy":%q}}`,
		pv.UID, AnnExported, corev1.PersistentVolumeReclaimRetain)
	if _, err := client.Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: exportFieldManager}); err != nil {
		return fmt.Errorf("set the reclaim policy of PersistentVolume %s to Retain: %w", pv.Name, err)
	}
	return nil
}

// ErrExportedDamaged is matched by the error of ProtectExported if the list of exported volumes cannot
// be read. Repeating the call does not help.
var ErrExportedDamaged = errors.New("cannot read the list of exported volumes")

// ProtectExported sets the reclaim policy of exported volumes to Retain again, if their
// PersistentVolumes come from a backup that is older than the export. Such a PersistentVolume lacks
// the annotation, unlike a PersistentVolume whose reclaim policy the operator has changed since.
func (g *Gate) ProtectExported(ctx context.Context, client typedv1.PersistentVolumeInterface) error {
	exported, err := g.readExported()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrExportedDamaged, err)
	}
	if len(exported.Volumes) == 0 {
		return nil
	}

	list, err := client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list PersistentVolumes: %w", err)
	}
	for i := range list.Items {
		pv := &list.Items[i]
		if !slices.Contains(exported.Volumes, pv.UID) || metav1.HasAnnotation(pv.ObjectMeta, AnnExported) {
			continue
		}
		if err := markAndRetain(ctx, client, pv); err != nil {
			return err
		}
	}
	return nil
}

// isExported reports whether a volume with that record is marked as exported in any of the three
// places: the record, the annotation or the list.
func (g *Gate) isExported(v *Volume, record dirpool.Record) bool {
	if record.Exported {
		return true
	}
	if v.fromBackup() {
		return false
	}
	exported, _ := g.readExported() // If the list is damaged, the annotation still counts.
	return metav1.HasAnnotation(v.pv.ObjectMeta, AnnExported) || slices.Contains(exported.Volumes, v.pv.UID)
}

// checkNotInCluster returns an error if a volume was exported and a pod of another kubelet on this
// host uses it. Stopping that kubelet leaves its pods running, and two instances of a database on
// one directory corrupt it.
func (g *Gate) checkNotInCluster(v *Volume, dir string) error {
	if !g.isExported(v, g.recordOfPV(v.pv)) {
		return nil
	}
	const remedy = "drain this host in the cluster first"
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return fmt.Errorf("check that no cluster uses it: %w", err)
	}

	for _, m := range mounts {
		// The node's own mounts can appear under other paths too, so they are recognized by the
		// pod's UID.
		pod := podOfMount(m.Mountpoint, v.pv.Name)
		if pod != "" && !g.hasPod(pod) && sameStorage(dir, m.Mountpoint) {
			return fmt.Errorf("it was exported, and a pod of the cluster has it mounted at %s: %s", m.Mountpoint, remedy)
		}
	}

	// A kubelet mounts no hostPath volume, so only the container's own mounts show it.
	if v.pv.Spec.HostPath == nil {
		return nil
	}
	writers, err := g.writers(dir, nil)
	if err != nil {
		return err
	}

	for _, w := range writers {
		if w.Pod != "" && !w.own {
			return fmt.Errorf("it was exported, and is in use by %s: %s", w, remedy)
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
