package localvolume

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

const (
	// RecordsDir contains the records of disks, in a state directory or a discovery directory.
	RecordsDir = ".holdfast"
	// DirectoryRecord is the record of a directory volume, next to the volume's data.
	DirectoryRecord = "volume.json"

	recordVersion = 1
	maxRecordSize = 1 << 20 // bytes
)

// ErrStale is returned for a PV that contradicts the record of its volume.
var ErrStale = errors.New("it is stale: by the provisioner's record on this node, its volume has been wiped or used by another claim since; " +
	"delete the claim and then the PersistentVolume, which erases nothing")

// CheckRecords returns ErrStale if pv contradicts the records on this host. A record that is missing or
// unreadable contradicts nothing, because it must not keep a pod from its data.
func CheckRecords(pv *v1.PersistentVolume) error {
	var stale bool
	switch {
	case pv.Spec.Local == nil:
	case pv.Annotations[wellknown.AnnProvisionedBy] == wellknown.DirectoryProvisioner:
		stale = isStaleDirectory(pv)
	default:
		stale = isStaleDisk(pv, ReadDiskRecords(pv))
	}
	if stale {
		return ErrStale
	}
	return nil
}

// isStaleDirectory reports whether the directory of pv was passed on to another claim. A directory is
// otherwise never reused.
func isStaleDirectory(pv *v1.PersistentVolume) bool {
	type record struct {
		FormerClaims []types.UID `json:"formerClaims"`
	}
	dir := filepath.Dir(filepath.Clean(pv.Spec.Local.Path))
	if !strings.HasPrefix(filepath.Base(dir), pv.Name) {
		return false // an adopted directory has no record
	}
	r, err := read[record](filepath.Join(dir, DirectoryRecord))
	return err == nil && slices.Contains(r.FormerClaims, claimUID(pv))
}

// isStaleDisk reports whether pv contradicts its own records or, if it has none, those of its disk.
func isStaleDisk(pv *v1.PersistentVolume, records []DiskRecord) bool {
	applies := func(r DiskRecord) bool { return r.Describes(pv) }
	if id, err := diskprobe.ParseIdentity(pv.Annotations[diskprobe.Annotation]); err == nil && !slices.ContainsFunc(records, applies) {
		applies = func(r DiskRecord) bool { return r.MayBeDiskOf(pv, id) }
	}
	permits := func(r DiskRecord) bool { return applies(r) && r.Compare(pv) != Stale }
	return slices.ContainsFunc(records, applies) && !slices.ContainsFunc(records, permits)
}

// ReadDiskRecords returns the readable records in the directory that pv names in [AnnRecords].
func ReadDiskRecords(pv *v1.PersistentVolume) (records []DiskRecord) {
	if !filepath.IsAbs(pv.Annotations[AnnRecords]) {
		return nil
	}
	dir := filepath.Join(pv.Annotations[AnnRecords], RecordsDir)
	files, _ := os.ReadDir(dir) // the provisioner reports what it cannot read
	for _, file := range files {
		if filepath.Ext(file.Name()) != ".json" {
			continue
		}
		if r, err := read[DiskRecord](filepath.Join(dir, file.Name())); err == nil {
			records = append(records, r)
		}
	}
	return records
}

func read[T any](path string) (record T, _ error) {
	data, _, err := regularfile.ReadAll(path, maxRecordSize)
	if err != nil {
		return record, err
	}
	return statefile.Decode[T](path, data, recordVersion)
}
