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
// retained does not prevent the next. It adds that room to the disks of the demands. expected has the bytes that
// the plan is expected to write to each disk.
func (p *Plan) planEvictions(ctx context.Context, demands []demand, expected map[diskID]int64) error {
	entries, _ := p.session.undoLog().Read() // Without the log, no trash is known.
	for i := range demands {
		d := &demands[i]
		if d.change.newVolume || len(entries) == 0 {
			continue
		}
		shortage := expected[d.disk.id] + p.session.trashReserve(d.disk) - d.disk.available
		freed, err := p.chooseEvictions(ctx, d.change, entries, shortage)
		if err != nil {
			refused := &RefusedError{}
			refused.add(d.change.Volume, err)
			return refused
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

// chooseEvictions selects data in the trashes of a volume, until that covers a shortage of bytes.
func (p *Plan) chooseEvictions(ctx context.Context, c *Change, entries undolog.Entries, shortage int64) (freed int64, _ error) {
	top, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		return 0, err
	}
	defer top.close()

	trashes := trashesOf(p.session.newEntry(c.Volume, c.at), top.dir)
	for _, e := range entries.InErasureOrder() {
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
			c.noteTrashErasure(evictionNote(e, c.Volume.Claim))
		}
	}
	return freed, nil
}

// evictionNote announces that the data of an entry makes room for the new data of a claim.
func evictionNote(e undolog.Entry, claim string) string {
	note := fmt.Sprintf("to make room, the data that %s had until %s will be ERASED from the trash", label(e.Claim, e.IsFile), e.Time().Format(time.DateTime))
	switch {
	case e.Restore == 0:
		return note
	case e.Claim == claim:
		// Only the operator knows whether that data matters more than what has been written since.
		return note + ", so the restore of that time cannot be undone; to lose the present data instead, undo that restore first"
	default:
		return note + ", so the restore of that time cannot be undone"
	}
}

// notePoolErasures announces, once for each disk, that the plan makes the provisioner erase the trash of a pool.
func (p *Plan) notePoolErasures(demands []demand, expected map[diskID]int64) {
	noted := map[diskID]bool{}
	for _, d := range demands {
		bytes := expected[d.disk.id]
		isTight := bytes > 0 && d.disk.available-bytes < p.session.trashReserve(d.disk)
		if isTight && !noted[d.disk.id] && p.session.poolsHaveTrash(d.disk) {
			noted[d.disk.id] = true
			d.change.noteTrashErasure(`to make room, the node will ERASE volumes that "holdfast disks" lists as trash on its disk`)
		}
	}
}

func (c *Change) noteTrashErasure(note string) {
	c.trashErasures = append(c.trashErasures, note)
	c.Notes = append(c.Notes, note)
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
