package imagedir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// stateVersion is the version of the state file.
const stateVersion = 1

// stateFile is the on-disk record of imports.
type stateFile struct {
	Version  int               `json:"version"`
	Archives map[string]record `json:"archives"` // by file
}

// restore loads the state file. An unreadable file only causes the archives to be imported again.
func (d *Dir) restore() error {
	data, err := os.ReadFile(d.cfg.StateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	var s stateFile
	if err == nil {
		s, err = statefile.Decode[stateFile](d.cfg.StateFile, data, stateVersion)
	}

	switch {
	case errors.Is(err, statefile.ErrNewer):
		return err
	case err != nil:
		d.log.Warn("cannot read the record of imported archives; importing them again", "err", err)
		return nil
	}

	maps.Copy(d.records, s.Archives)
	d.saved = string(data)
	return nil
}

// inherit marks the archives that precede the state file. Without archives it creates that file, so that an
// archive that arrives while the node is stopped is an update.
func (d *Dir) inherit() {
	d.scan(time.Now())
	for name, s := range d.files {
		s.inherited = true
		d.files[name] = s
	}
	if len(d.files) == 0 {
		d.save()
	}
}

// save writes the state file if it changed. A failure is logged, and the next step retries.
func (d *Dir) save() {
	data, err := statefile.Encode(d.cfg.StateFile, stateFile{stateVersion, d.records})
	if err == nil && string(data) == d.saved {
		return
	}
	if err == nil {
		err = atomicfile.Write(d.cfg.StateFile, data, 0o600)
	}
	if err != nil {
		d.log.Error("cannot save the record of imported archives", "err", err)
		return
	}
	d.saved = string(data)
}
