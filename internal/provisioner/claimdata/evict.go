package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
)

// planEvictions makes room for the demands in the trashes outside the pools, so that the data which one restore has
// retained does not prevent the next. It adds that room to the disks of the demands. total has the bytes that the
// plan writes to each disk.
func (p *Plan) planEvictions(ctx context.Context, demands []demand, total map[diskID]int64) error {
	entries, _ := p.session.undoLog().Read() // Without the log, no trash is known.
	for i := range demands {
		d := &demands[i]
		if d.change.newVolume || len(entries) == 0 {
			continue
		}
		shortage := total[d.disk.id] + p.session.ownTrashReserve(d.disk) - d.disk.available
		freed, err := p.chooseEvictions(ctx, d.change, entries, shortage)
		if err != nil {
			return &RefusedError{Claims: []string{d.change.Volume.Claim}, Causes: []error{err}}
		}

		entries = entries.Filter(func(e undolog.Entry) bool { return !d.change.evicts.Has(e.ID) })
		for j := range demands {
			if other := &demands[j].disk; other.id == d.disk.id {
				other.free += freed
				other.available += freed
			}
		}
	}
	return nil
}

// chooseEvictions selects the oldest data in the trashes of a volume, until that covers a shortage of bytes.
func (p *Plan) chooseEvictions(ctx context.Context, c *Change, entries undolog.Entries, shortage int64) (freed int64, _ error) {
	top, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		return 0, err
	}
	defer top.close()
	if c.Need == (Usage{}) && c.Action == Replace {
		// A stream of unknown size is most likely another version of the present data.
		present, err := treetar.Measure(ctx, treeOf(top.dir, c.enclaves))
		if err != nil {
			return 0, err
		}
		shortage += present.Space
	}

	trashes := trashesOf(p.session.newEntry(c.Volume, c.at), top.dir)
	for _, e := range entries {
		for _, trash := range trashes {
			if freed >= shortage || !trash.Has(e.Name()) {
				continue
			}
			retained, err := treetar.Measure(ctx, treetar.Tree{Dir: trash.Path(e.Name())})
			if err != nil {
				return 0, err
			}
			freed += retained.Space
			c.evicts = append(c.evicts, e)
			c.Notes = append(c.Notes, evictionNote(e))
		}
	}
	return freed, nil
}

func evictionNote(e undolog.Entry) string {
	return fmt.Sprintf("to make room, the data that %s had until %s is ERASED from the trash, so the restore of that time cannot be undone",
		Describe(e.Claim), e.Time().Format(time.DateTime))
}

// evict erases what chooseEvictions has selected. top is the top directory of the volume.
func (c *Change) evict(top string) error {
	for _, e := range c.evicts {
		for _, trash := range trashesOf(c.entry, top) {
			if err := trash.Erase(e.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}
