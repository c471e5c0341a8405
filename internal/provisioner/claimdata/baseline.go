package claimdata

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A baseline is the snapshot from which the next upload of a volume starts. Losing it costs only time:
// the whole volume is then read again.
type baseline struct {
	Snapshot string `json:"snapshot"`
	// Scanned is when the snapshot's files were listed. The files that have changed since are set aside.
	Scanned time.Time `json:"scanned,omitzero"`
	// Digest covers exactly the files in the snapshot. It is "" for the snapshot of a [Draft] pass.
	Digest string `json:"digest,omitempty"`
	// Incomplete indicates that the snapshot lacks content that it was expected to have. A draft adds that.
	Incomplete bool `json:"incomplete,omitempty"`
}

// matches reports whether the snapshot of a baseline has exactly the files of an inventory.
func (b baseline) matches(files *treetar.Inventory) bool {
	return b.Digest != "" && b.Digest == files.Digest()
}

// baselinesDir is in StoreConfig.WorkDir, and has a file for each volume, named after its ID.
const baselinesDir = "baselines"

func (c StoreConfig) baselineFile(v *Volume) string {
	return filepath.Join(c.WorkDir, baselinesDir, v.ID())
}

// loadBaseline returns the zero baseline unless the repository still has its snapshot. The baselines of
// 0.4.0 are not JSON, and must stay unreadable: their snapshots may have zeros in place of content.
func (c StoreConfig) loadBaseline(ctx context.Context, v *Volume) baseline {
	var b baseline
	data, err := os.ReadFile(c.baselineFile(v))
	if err != nil || json.Unmarshal(data, &b) != nil || !c.Repository.Has(ctx, b.Snapshot) {
		return baseline{}
	}
	if b.Scanned.After(time.Now()) {
		b.Scanned = time.Time{} // The clock was set back.
	}
	return b
}

// saveBaseline ignores failures, because a full disk must not prevent a backup to another disk. The
// previous baseline remains correct for its own snapshot.
func (c StoreConfig) saveBaseline(ctx context.Context, v *Volume, b baseline) {
	if ctx.Err() != nil {
		return // The read may have been abandoned, and another run may be storing the volume.
	}
	file := c.baselineFile(v)
	data, err := json.Marshal(b)
	if err == nil && os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		_ = atomicfile.Write(file, data, 0o600)
	}
}

// CleanWorkDir removes the scratch directories that a reboot has left in a StoreConfig.WorkDir, and the
// baselines of all volumes but those in retain.
func CleanWorkDir(dir string, retain []*Volume) error {
	errs := []error{sweepScratch(dir)}
	entries, _ := os.ReadDir(filepath.Join(dir, baselinesDir)) // The directory need not exist.
	for _, e := range entries {
		if !slices.ContainsFunc(retain, func(v *Volume) bool { return v.ID() == e.Name() }) {
			errs = append(errs, os.Remove(filepath.Join(dir, baselinesDir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
