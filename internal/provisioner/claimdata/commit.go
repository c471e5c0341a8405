package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// commit puts the written data of a volume in its place.
func (p *Plan) commit(ctx context.Context, c *Change) error {
	p.begin()
	log := p.session.undoLog()
	if c.undoes != nil {
		if err := log.SetState(c.undoes.ID, undolog.Undoing); err != nil {
			return fmt.Errorf("record the undo: %w", err)
		}
	}

	if !slices.Equal(c.entry.Only, c.Only) {
		// The backup has turned out to lack a path, which the undo must leave unchanged too.
		c.entry.Only = c.Only
		_ = log.Edit(c.entry.ID, func(e *undolog.Entry) { e.Only = c.Only }) // begin has reported a log that cannot be written.
	}

	var err error
	if c.newVolume {
		err = p.swapVolume(ctx, c)
	} else {
		err = p.swapContent(c)
	}
	if err == nil {
		_ = log.SetState(c.entry.ID, undolog.Replaced) // An undo also finds the data of a pending entry.
		p.reportRetained(c)
	}
	// The scratch directory or stage is removed whether or not the swap has succeeded.
	return errors.Join(err, c.discard())
}

// swapVolume replaces a whole Directory by the new volume that build has written.
func (p *Plan) swapVolume(ctx context.Context, c *Change) error {
	s := p.session
	v := c.Volume
	pool := c.at.pool
	if c.successor != nil {
		if err := s.rename(v, c.successor); err != nil {
			return err
		}
	}
	if !v.fromBackup() && !c.lost {
		// The provisioner may have updated the record while the data was written.
		present, err := pool.Record(v.dirName())
		if err != nil {
			return err
		}
		c.at.record = present
	}

	var err error
	replaced := c.entry.Name()
	if c.undoes != nil {
		err = pool.SwapDeleted(v.dirName(), c.undoes.Name(), c.record(), replaced, c.entry.Period)
	} else {
		err = pool.Swap(v.dirName(), c.staged.scratch.volume(), withStorage(c.record(), c.staged.record), replaced, c.entry.Period)
	}
	if err != nil {
		return err
	}
	// A pod that waits for the volume need not wait for the provisioner to mount its image file.
	if _, err := s.attach(pool, v.dirName()); err != nil {
		return err
	}

	if !c.lost && c.entry.Period == 0 {
		return s.erase(ctx, pool, replaced)
	}
	return nil
}

// erase purges a replaced volume from the trash, so that its space is free for the next claim.
func (s *Session) erase(ctx context.Context, pool dirpool.Pool, name string) error {
	s.progress.Step("erasing " + pool.DeletedPath(name))
	err := pool.Expire(name)
	if err == nil {
		err = pool.Purge(ctx, name)
	}
	// The provisioner of a running node may have been quicker.
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, filelock.ErrLocked) {
		return nil
	}
	return err
}

// swapContent replaces the files in a volume's directory by the files in its stage.
func (p *Plan) swapContent(c *Change) error {
	s := p.session
	v := c.Volume
	stage := c.staged.stage
	// From here on, discard must touch neither the stage nor the directories that were created for it.
	c.staged.stage = nil
	c.staged.created = nil

	// A backup may have removed the record and the note that [Plan.stage] wrote, before the stage existed.
	record := c.staged.stageRecord
	var err error
	if !exists(record.file) {
		err = record.save()
	}
	isOnDevice := c.staged.filesystem.mount != nil
	if err == nil && isOnDevice {
		err = s.noteDeviceSwap(v)
	}
	if err != nil {
		return errors.Join(err, stage.Discard())
	}

	top := c.staged.filesystem.dir
	// The trash is looked for only now, because the commit of a volume inside this one may have created it.
	stage.Keep(s.trashPaths(top))
	stage.Keep(p.stagesIn(c))
	retain := func(old string) error { return s.retain(c.entry, c.staged.filesystem.pinned(), old) }
	if c.undoes != nil {
		err = commitRetained(stage, *c.undoes, top, retain)
	} else {
		err = stage.Commit(retain)
	}
	if err != nil && record.id.IsCommitted(top) {
		return fmt.Errorf("%w; no pod gets the volume until the node has completed the replacement", err)
	}

	switch {
	case err != nil:
		return err
	case isOnDevice:
		return s.forgetDeviceSwap(v)
	case v.isHostPath():
		return s.Disks.Accept(s.confine(v.Path))
	case c.successor != nil:
		return s.rename(v, c.successor)
	case v.Kind == Directory:
		return updateRecord(c.at.pool, v.dirName(), func(present *dirpool.Record) {
			c.at.record = *present // the provisioner may have updated it since the plan
			*present = withStorage(c.record(), *present)
		})
	default:
		return nil
	}
}
