package claimdata

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// The file of a stageRecord is named stage-ID.json.
const (
	stageRecordPrefix  = "stage-"
	stageRecordSuffix  = ".json"
	stageRecordVersion = 1
)

// A stageRecord proves that the node has created a [treetar.Stage]. It is outside the volume, because a pod can
// create any name inside. Without a record, the node neither completes nor discards a stage.
//
// The ID in the file's name is the proof, and holds wherever the volume is moved or mounted. The content only
// helps to find the stage, and may be missing.
type stageRecord struct {
	Version int `json:"version"`
	stagePlace

	id   treetar.StageID
	file string
}

// A stagePlace is where a stage was created.
type stagePlace struct {
	// Path is the volume's directory or device, without symlinks.
	Path string `json:"path"`
	// Point is the mount point above a directory. It is empty for a device.
	Point string `json:"point,omitempty"`
}

func (g *Gate) stagePlaceOf(top filesystem) stagePlace {
	if top.mount != nil {
		return stagePlace{Path: top.mount.Name()}
	}
	// With a wrong point, an obsolete record merely remains.
	return stagePlace{Path: top.dir, Point: g.mounts().PointOf(top.dir)}
}

// newStageRecord returns the record for a new stage in a filesystem. It is not saved yet.
func (g *Gate) newStageRecord(top filesystem) *stageRecord {
	id := treetar.NewStageID()
	file := filepath.Join(g.cfg.Owner.StateDir, stageRecordPrefix+string(id)+stageRecordSuffix)
	return &stageRecord{Version: stageRecordVersion, stagePlace: g.stagePlaceOf(top), id: id, file: file}
}

// save writes the record durably.
func (r *stageRecord) save() error {
	dir := filepath.Dir(r.file)
	err := os.MkdirAll(dir, 0o700)
	if err == nil && statefile.Save(r.file, r) != nil {
		// A full root directory must not prevent the restore of a claim on another disk. An empty file needs no space.
		err = os.WriteFile(r.file, nil, 0o600)
	}
	if err == nil {
		err = atomicfile.SyncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("record the replacement: %w", err)
	}
	return nil
}

// release removes the record, unless its stage is still in the directory top.
func (r *stageRecord) release(top string) {
	if r.id.Find(top) == "" {
		_ = os.Remove(r.file) // A record without its stage has no effect.
	}
}

// stageRecords returns all records. There are none unless a restore or an import is running or was interrupted.
func (g *Gate) stageRecords() (records []*stageRecord) {
	entries, _ := os.ReadDir(g.cfg.Owner.StateDir) // The provisioner reports an unreadable directory.
	for _, e := range entries {
		rest, hasPrefix := strings.CutPrefix(e.Name(), stageRecordPrefix)
		id, hasSuffix := strings.CutSuffix(rest, stageRecordSuffix)
		if !hasPrefix || !hasSuffix {
			continue
		}
		file := filepath.Join(g.cfg.Owner.StateDir, e.Name())
		r, _ := statefile.Load[stageRecord](file, stageRecordVersion) // The content is optional.
		r.id = treetar.StageID(id)
		r.file = file
		records = append(records, &r)
	}
	return records
}

// isSwapping reports whether the directory top has a stage that is committed, so that its content may be a
// mixture of old and new data.
func (g *Gate) isSwapping(top string) bool {
	return slices.ContainsFunc(g.stageRecords(), func(r *stageRecord) bool { return r.id.IsCommitted(top) })
}
