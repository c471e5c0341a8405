package claimdata

import (
	"bytes"
	"encoding/gob"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A baseline is the snapshot from which the next upload of a volume starts. Losing it costs only time:
// the whole volume is then read again.
type baseline struct {
	Snapshot string
	// Ledger says for which files the snapshot has the correct content.
	Ledger treetar.Ledger
	// Digest covers exactly the files in the snapshot. It is "" for the snapshot of a [Draft] pass.
	Digest string
}

// baselinesDir is in StoreConfig.WorkDir, and has a file for each claim, named after its UID.
const baselinesDir = "baselines"

func (c StoreConfig) baselineFile(v *Volume) string {
	return filepath.Join(c.WorkDir, baselinesDir, string(v.ClaimUID))
}

// loadBaseline returns the zero baseline unless the repository still has its snapshot.
func (c StoreConfig) loadBaseline(v *Volume) baseline {
	f, err := os.Open(c.baselineFile(v))
	if err != nil {
		return baseline{}
	}
	defer f.Close()
	var b baseline
	if gob.NewDecoder(f).Decode(&b) != nil || !c.Repository.Has(b.Snapshot) {
		return baseline{}
	}
	return b
}

// saveBaseline ignores failures, because a full disk must not prevent a backup to another disk. The
// previous baseline remains correct for its own snapshot.
func (c StoreConfig) saveBaseline(v *Volume, b baseline) {
	var data bytes.Buffer
	file := c.baselineFile(v)
	if err := gob.NewEncoder(&data).Encode(b); err != nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return
	}
	_ = atomicfile.Write(file, data.Bytes(), 0o600)
}

func (c StoreConfig) dropBaseline(v *Volume) error {
	err := os.Remove(c.baselineFile(v))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// CleanWorkDir removes the scratch directories that a reboot has left in a StoreConfig.WorkDir, and the
// baselines of all volumes but those in retain.
func CleanWorkDir(dir string, retain []*Volume) error {
	errs := []error{sweepScratch(dir)}
	entries, _ := os.ReadDir(filepath.Join(dir, baselinesDir)) // The directory need not exist.
	for _, e := range entries {
		if !slices.ContainsFunc(retain, func(v *Volume) bool { return string(v.ClaimUID) == e.Name() }) {
			errs = append(errs, os.Remove(filepath.Join(dir, baselinesDir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
