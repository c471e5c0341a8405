package editguard

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

const stateVersion = 1

// savedState is the content of the state file.
type savedState struct {
	Version int                `json:"version"`
	Files   map[string]*record `json:"files"`
	// Documents are the last good versions. The keyring encrypts the Secrets in a list of this shape.
	Documents []savedDocument `json:"documents"`
}

type savedDocument struct {
	File    string          `json:"file"`
	Line    int             `json:"line"`
	Written json.RawMessage `json:"written"`
}

// A stateFile persists the records. It does not exist while there are none.
type stateFile struct {
	path  string
	saved []byte // the content on disk; nil if there is no file
}

func (f *stateFile) load(parser *manifest.Parser) (map[string]*record, error) {
	data, err := keyring.ReadState(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	f.saved = data

	var state savedState
	if err := json.Unmarshal(data, &state); err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	if state.Version > stateVersion {
		return nil, fmt.Errorf("%s has version %d, and this release reads %d", f.path, state.Version, stateVersion)
	}

	maps.DeleteFunc(state.Files, func(_ string, rec *record) bool { return rec == nil })
	for _, saved := range state.Documents {
		d, err := parser.Restore(saved.File, saved.Line, saved.Written)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.path, err)
		}
		if rec := state.Files[saved.File]; rec != nil {
			rec.good = append(rec.good, d)
		}
	}
	return state.Files, nil
}

// save writes the records if they have changed.
func (f *stateFile) save(records map[string]*record) error {
	if len(records) == 0 {
		return f.remove()
	}
	state := savedState{Version: stateVersion, Files: records, Documents: []savedDocument{}}
	for _, file := range slices.Sorted(maps.Keys(records)) {
		for _, d := range records[file].good {
			state.Documents = append(state.Documents, savedDocument{File: file, Line: d.Line, Written: d.Written})
		}
	}

	var data bytes.Buffer
	encoder := json.NewEncoder(&data)
	encoder.SetEscapeHTML(false) // Written must round-trip byte for byte
	if err := encoder.Encode(state); err != nil {
		return err
	}
	if bytes.Equal(data.Bytes(), f.saved) {
		return nil
	}

	if err := keyring.WriteState(f.path, data.Bytes()); err != nil {
		return err
	}
	f.saved = data.Bytes()
	return nil
}

func (f *stateFile) remove() error {
	if f.saved == nil {
		return nil
	}
	if err := os.Remove(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f.saved = nil
	return nil
}

// load restores the active documents and the records. Without them the files are applied as they are,
// so an error is only logged.
func (r *round) load() {
	r.active = map[manifest.Key]manifest.Document{}
	accepted, err := applier.Accepted(r.cfg.AppliedFile, r.cfg.Parser)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.cfg.Log.Warn("cannot restore the applied manifests", "err", err)
	}

	r.lastApplied = accepted
	for _, d := range accepted {
		r.active[d.Key] = d
	}

	records, err := r.state.load(r.cfg.Parser)
	if err != nil {
		r.cfg.Log.Warn("cannot restore the last good version of the manifests", "err", err)
	}

	r.records = map[string]*record{}
	for file, rec := range records {
		if rec.isRolledBack() && r.runsFailedVersion(file, rec) {
			// The node stopped before it applied the rollback, or a Holdfast version without rollbacks
			// has run since. The failed version may have changed data meanwhile, so its trial is resumed.
			rec.Trial.RolledBack = false
		}
		r.records[file] = rec
	}

	for _, d := range r.neededRemovals() {
		// The applier still has this document only because another file needs it. Its removal has
		// passed the checks, so it is not active.
		if r.records[d.File] == nil {
			delete(r.active, d.Key)
		}
	}
}

// runsFailedVersion reports whether a workload of a rolled-back file is still active in its failed version.
func (r *round) runsFailedVersion(file string, rec *record) bool {
	if rec.Digest != digestOf(r.files[file]) {
		return false
	}
	edit := rollout.Edit{Before: rec.good, After: r.files[file]}
	return slices.ContainsFunc(edit.Changed(), func(c manifest.Edit) bool {
		return rec.Trial.Watches(c.New.Key) && bytes.Equal(r.active[c.New.Key].Written, c.New.Written)
	})
}
