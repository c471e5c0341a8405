package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A Source has the new data of the volumes of a Plan.
type Source interface {
	// Volume returns the data of a claim. The claims are requested in the order of the targets, but some
	// are left out.
	Volume(ctx context.Context, claim string) (Stream, error)
	// Finish returns an error unless all that was read is intact.
	Finish(ctx context.Context) error
}

// An Extractor is a Source that creates the files of a volume by itself. Its method Volume is called
// only for raw devices.
type Extractor interface {
	Source
	// Top returns the attributes of the top directory of a claim's data.
	Top(claim string) Attributes
	// Extract creates the files of a claim in the empty directory dir, and returns nil only if they are
	// complete and intact. It calls progress with each amount of content that it has written.
	Extract(ctx context.Context, claim, dir string, progress func(bytes int64)) error
}

// Attributes are the metadata of a directory.
type Attributes = treetar.Attributes

// staged is the new data of a volume, written but not in place.
type staged struct {
	// These fields are set for a new volume in a pool.
	scratch *scratch
	record  dirpool.Record

	// These fields are set for a stage, which is a temporary directory inside the volume.
	filesystem  filesystem
	stage       *treetar.Stage
	stageRecord *stageRecord
	// created are the directories that were created for the stage, the innermost first.
	created []string
}

// Apply gives the volumes their new data. It first writes the new data of every volume beside the old
// data. Unless the plan is Early, it swaps the data only once the source has proved intact. After a
// crash at any point, each volume has all of its old data or all of its new, except a raw device.
func (p *Plan) Apply(ctx context.Context, source Source) error {
	var whole, partial []string
	for _, c := range p.Changes {
		switch {
		case !c.writes():
		case c.isPartial():
			partial = append(partial, c.claims()...)
		default:
			whole = append(whole, c.claims()...)
		}
	}

	apply := func(ctx context.Context) error {
		done, err := p.apply(ctx, source)
		err = errors.Join(err, p.Discard())
		if err != nil && len(done) > 0 {
			return fmt.Errorf("%w\nOnly these claims have their new data: %s. Correct the cause and repeat the command", err, strings.Join(done, ", "))
		}
		return err
	}
	return p.session.Exclude(ctx, whole, func(ctx context.Context) error { return p.session.Reserve(ctx, partial, apply) })
}

// claims returns the claims through which pods may see the data that a change replaces.
func (c *Change) claims() []string {
	claims := []string{c.Volume.Claim}
	for _, n := range c.neighbors {
		if c.overlaps(n.dir) && !c.isInEnclave(n.dir) {
			claims = append(claims, n.claim)
		}
	}
	return claims
}

// CanWriteAhead reports whether all new data is written outside the volumes, where no pod sees it.
func (p *Plan) CanWriteAhead() bool {
	return !p.Early && !slices.ContainsFunc(p.Changes, func(c *Change) bool {
		// Files can be renamed from a pool into one of its volumes, unless the volume has a limit.
		canMoveIn := c.Volume.Kind == Directory && c.entry.Pool == string(c.at.pool)
		return c.Action != Replace || c.undoes != nil || (!c.newVolume && !canMoveIn)
	})
}

// WriteAhead writes the new data while pods still use the old data, so that Apply only swaps them. The caller
// has checked CanWriteAhead, and calls Discard in the end.
func (p *Plan) WriteAhead(ctx context.Context, source Source) error {
	for _, c := range p.Changes {
		if err := p.writeAhead(ctx, c, source); err != nil {
			return fmt.Errorf("%s: %w", c.Volume.Label(), err)
		}
	}
	return nil
}

func (p *Plan) writeAhead(ctx context.Context, c *Change, source Source) error {
	if c.newVolume {
		return p.write(ctx, c, source)
	}
	fill, err := p.filler(ctx, c, source)
	if err != nil {
		return err
	}
	c.ahead, err = p.session.newScratch(ctx, c.at.pool)
	if err != nil {
		return err
	}
	if err := os.Mkdir(c.ahead.data(), 0o700); err != nil {
		return err
	}
	return fill(c.ahead.data())
}

// AwaitUnmounted waits until the pods that were stopped have released the volumes that are replaced as a whole.
func (p *Plan) AwaitUnmounted(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, c := range p.Changes {
		for c.newVolume {
			err := c.at.pool.CheckUnmounted(c.Volume.dirName())
			if err == nil {
				break
			}
			if !retry.Sleep(ctx, 100*time.Millisecond) {
				return fmt.Errorf("%s: %w; the volume is unchanged", c.Volume.Label(), err)
			}
		}
	}
	return nil
}

// Discard removes what was written and not committed. It works in reverse order, so that an inner volume is
// cleaned up before the directories above it.
func (p *Plan) Discard() (err error) {
	for _, c := range slices.Backward(p.Changes) {
		err = errors.Join(err, c.discard())
		if c.ahead != nil {
			err = errors.Join(err, c.ahead.remove())
			c.ahead = nil
		}
	}
	return err
}

// isInEnclave reports whether a path of the host is in an enclave whose pods the change leaves alone.
func (c *Change) isInEnclave(path string) bool {
	return slices.ContainsFunc(c.enclaves, func(e enclave) bool {
		return e.claim == "" && fspath.Within(path, filepath.Join(c.at.path, e.path))
	})
}

// apply does the work of Apply while the pods are excluded. It returns the claims that have their new
// data, even with an error.
func (p *Plan) apply(ctx context.Context, source Source) (done []string, _ error) {
	commit := func(c *Change) error {
		if err := p.commit(context.WithoutCancel(ctx), c); err != nil {
			return fmt.Errorf("%s: %w", c.Volume.Label(), err)
		}
		done = append(done, c.Volume.Claim)
		return nil
	}

	for _, c := range p.Changes {
		if !c.writes() || c.staged != nil {
			continue
		}
		if err := p.write(ctx, c, source); err != nil {
			return done, fmt.Errorf("%s: %w", c.Volume.Label(), err)
		}
		if c.Volume.Kind == Block {
			done = append(done, c.Volume.Claim)
			continue
		}
		if !p.sequential {
			continue
		}
		if err := p.recheck(ctx, c); err != nil {
			return done, err
		}
		if err := commit(c); err != nil {
			return done, err
		}
	}

	if source != nil {
		if err := source.Finish(ctx); err != nil {
			return done, err
		}
	}

	pending := slices.DeleteFunc(slices.Clone(p.Changes), func(c *Change) bool { return c.staged == nil })
	for _, c := range pending {
		if err := p.recheck(ctx, c); err != nil {
			return done, err
		}
	}

	// From here on the command is not interrupted, so that all claims are of the same instant.
	for _, c := range pending {
		if err := commit(c); err != nil {
			return done, err
		}
	}
	return done, p.assignExistingData()
}

// recheck repeats the checks whose result may have changed while the data was written.
func (p *Plan) recheck(ctx context.Context, c *Change) error {
	err := context.Cause(ctx)
	if err == nil {
		err = p.checkUnused(c, false)
	}
	if err == nil {
		err = c.checkExcluded()
	}
	if err != nil {
		return fmt.Errorf("%s: %w; the volume is unchanged", c.Volume.Label(), err)
	}
	return nil
}

// checkExcluded returns an error if a pod has created an excluded path since the plan, which would replace it.
func (c *Change) checkExcluded() error {
	for _, e := range append(c.foreignEnclaves(), excludedIn(c.at.path, c.Excluded)...) {
		isKnown := slices.ContainsFunc(c.enclaves, func(known enclave) bool { return fspath.Within(e.path, known.path) })
		if !c.damaged && !isKnown && c.overlaps(filepath.Join(c.at.path, e.path)) {
			return fmt.Errorf("the excluded path %s has just been created: repeat the command", e.path)
		}
	}
	return nil
}

// assignExistingData assigns the existing data on disk to the restored claims that get no new data.
func (p *Plan) assignExistingData() error {
	for _, c := range p.Changes {
		var err error
		switch {
		case c.Action != Leave && c.Action != Share, c.at.path == "":
			continue
		case c.successor != nil:
			err = p.session.rename(c.Volume, c.successor)
		case c.Volume.isHostPath():
			err = p.session.Disks.Accept(p.session.confine(c.Volume.Path))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", c.Volume.Label(), err)
		}
	}
	return nil
}

// write writes the new data of a volume. Only a raw device is changed by that.
func (p *Plan) write(ctx context.Context, c *Change, source Source) error {
	s := p.session
	v := c.Volume
	if c.undoes != nil {
		return p.stageUndo(ctx, c)
	}
	if err := p.markUnfilled(c); err != nil {
		return err
	}
	if v.Kind == Block {
		from, err := source.Volume(ctx, v.Claim)
		if err != nil {
			return err
		}
		p.begin()
		// If the size of the new data was known, the plan has already checked the device for data.
		isChecked := c.Need.Space > 0
		mayOverwrite := p.conflict == Overwrite || isChecked
		return s.writeDevice(ctx, v, c.at.path, from, mayOverwrite)
	}

	fill, err := p.filler(ctx, c, source)
	if err != nil {
		return err
	}
	if c.newVolume {
		err = p.build(ctx, c, fill)
	} else {
		err = p.stage(ctx, c, fill)
	}

	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		err = fmt.Errorf("%w (the new data needs room beside the old: free some space, or expand the claim)", err)
	}
	if err != nil {
		return fmt.Errorf("%w; the volume is unchanged", err)
	}
	return nil
}

// filler returns the function that puts the new data of a volume into an empty directory.
func (p *Plan) filler(ctx context.Context, c *Change, source Source) (func(dir string) error, error) {
	if c.ahead != nil {
		// os.Rename does not replace a directory.
		return func(dir string) error { return os.NewSyscallError("rename", unix.Rename(c.ahead.data(), dir)) }, nil
	}
	s := p.session
	v := c.Volume
	extract, err := s.extractor(ctx, source, v.Claim, c.Need)
	if err != nil {
		return nil, err
	}
	return func(dir string) error {
		s.progress.Begin(v.Claim, c.Need.Space)
		warnings, err := extract(dir)
		if err != nil {
			return err
		}
		for _, warning := range warnings {
			s.progress.Step(fmt.Sprintf("Warning: %s: %s", v.Claim, warning))
		}
		return c.checkNotEmptied(dir)
	}, nil
}

// extractor returns the function that creates the files of a claim in an empty directory. need is what the
// files occupied when they were backed up.
func (s *Session) extractor(ctx context.Context, source Source, claim string, need Usage) (func(dir string) (warnings []string, _ error), error) {
	if e, ok := source.(Extractor); ok {
		return func(dir string) ([]string, error) {
			// The path of a device's filesystem leads through a descriptor, which another process lacks.
			pathForOthers := strings.Replace(dir, "/proc/self/", fmt.Sprintf("/proc/%d/", os.Getpid()), 1)
			return treetar.Fill(dir, e.Top(claim), func() error {
				if err := e.Extract(ctx, claim, pathForOthers, s.advance); err != nil {
					return err
				}
				// The data is complete without its holes, so their loss does not fail the restore.
				if err := treetar.RestoreHoles(ctx, dir, need); err != nil && ctx.Err() == nil {
					s.progress.Step(fmt.Sprintf("Warning: %s: cannot restore the holes of sparse files: %v", claim, err))
				}
				return context.Cause(ctx)
			})
		}, nil
	}
	from, err := source.Volume(ctx, claim)
	if err != nil {
		return nil, err
	}
	return func(dir string) ([]string, error) { return treetar.Extract(ctx, from, dir, s.advance) }, nil
}

// markUnfilled records that an empty Directory is waiting for data, so that the node warns if a pod
// starts on it because the command failed.
func (p *Plan) markUnfilled(c *Change) error {
	isEmptyVolume := c.Volume.Kind == Directory && c.Action == Fill && !c.lost && !c.isPartial()
	if !isEmptyVolume || c.Volume.fromBackup() {
		return nil
	}
	return updateRecord(c.at.pool, c.Volume.dirName(), func(r *dirpool.Record) { r.Unfilled = true })
}

func updateRecord(pool dirpool.Pool, name string, change func(*dirpool.Record)) error {
	record, err := pool.Record(name)
	if err != nil {
		return err
	}
	change(&record)
	return pool.Update(name, record)
}

// checkNotEmptied returns an error if a stream of unknown size, extracted into dir, has no files and
// would replace data. tar writes such a stream for a directory whose disk is not mounted.
func (c *Change) checkNotEmptied(dir string) error {
	if c.Action != Replace || c.Need != (Usage{}) || len(c.Only) > 0 {
		return nil
	}
	hasFiles := false
	err := filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		hasFiles = true
		return fs.SkipAll
	})
	if err == nil && !hasFiles {
		return errors.New("the archive has no files, and the claim has data: to empty the claim, delete it and create it again")
	}
	return err
}

// record returns the record that a Directory has once its data is replaced, except for its limit.
func (c *Change) record() dirpool.Record {
	v := c.Volume
	var record dirpool.Record
	switch {
	case v.fromBackup():
		// The present record may say that the claim was deleted since the backup. The provisioner would
		// then hold the volume.
		record = withProtection(*v.Record, c.at.record)
		record.Bytes = max(record.Bytes, c.at.record.Bytes)
	case c.lost:
		record = dirpool.Record{
			Claim:    v.Claim,
			ClaimUID: v.ClaimUID,
			PVUID:    v.pv.UID,
			Bytes:    v.pv.Spec.Capacity.Storage().Value(),
		}
	default:
		record = c.at.record
	}
	record.Unfilled = false
	return record
}

// build writes a new volume into a scratch directory of the pool.
func (p *Plan) build(ctx context.Context, c *Change, fill func(dir string) error) error {
	s := p.session
	if err := s.cfg.Owner.Register(c.at.pool); err != nil {
		return err
	}
	scratch, err := s.newScratch(ctx, c.at.pool)
	if err != nil {
		return err
	}

	c.staged = &staged{scratch: scratch}

	record := c.record()
	formerSize := record.Bytes
	record.Bytes = c.size
	record, err = dirpool.Build(scratch.volume(), record, c.quota, fill)
	if errors.Is(err, dirpool.ErrNoQuota) {
		// The data matters more than its limit.
		s.progress.Step(fmt.Sprintf("Warning: %s: nothing will enforce its size: %v", c.Volume.Claim, err))
		if err := dirpool.Unbuild(scratch.volume()); err != nil {
			return err
		}
		record, err = dirpool.Build(scratch.volume(), record, dirpool.QuotaNever, fill)
	}
	if err != nil {
		return err
	}

	// Only a volume with a limit must grow for its data.
	if record.Limit == "" {
		record.Bytes = formerSize
	}
	if record.Bytes > formerSize {
		s.progress.Step(fmt.Sprintf("%s: its volume gets a size of %s instead of %s, which its data needs",
			c.Volume.Claim, units.Size(record.Bytes), units.Size(formerSize)))
	}
	c.staged.record = record
	return nil
}

// stage writes the new data into a stage inside the volume.
func (p *Plan) stage(ctx context.Context, c *Change, fill func(dir string) error) error {
	c.staged = &staged{}
	existing := nearestExisting(c.at.path)
	for dir := c.at.path; dir != existing; dir = filepath.Dir(dir) {
		c.staged.created = append(c.staged.created, dir)
	}

	filesystem, err := openPinned(ctx, c.Volume, c.at.path, true)
	if err != nil {
		return err
	}
	c.staged.filesystem = filesystem
	// If another change has its stage in the same directory, that directory is recovered already.
	if !slices.ContainsFunc(p.stagesIn(c), func(path string) bool { return filepath.Dir(path) == "." }) {
		if err := p.session.recoverTree(c.Volume, filesystem); err != nil {
			return err
		}
	}
	if filesystem.mount != nil {
		// If this process is killed, the node removes the stage before a pod sees it.
		if err := p.session.noteDeviceSwap(c.Volume); err != nil {
			return err
		}
	}

	if err := c.evict(filesystem.pinned()); err != nil {
		return err
	}
	record := p.session.newStageRecord(filesystem)
	c.staged.stageRecord = record
	if err := record.save(); err != nil {
		return err
	}
	tree := treeOf(filesystem.pinned(), c.enclaves)
	tree.Only = c.Only
	stage, err := treetar.NewStage(tree, record.id)
	if err != nil {
		return err
	}
	c.staged.stage = stage
	err = fill(stage.Dir())
	switch {
	case err != nil, c.undoes != nil:
	case c.Volume.Kind == File:
		err = c.prepareFile(stage.Dir())
	default:
		err = p.keepMissing(c)
	}
	if err != nil {
		return err
	}

	for _, e := range c.enclaves {
		collides, err := stage.Collides(e.path)
		if err != nil {
			return err
		}
		path := filepath.Join(c.at.path, e.path)
		switch {
		case !collides, e.claim != "", e.isForeign:
			continue
		case e.isMount:
			return fmt.Errorf("the new data has files in %s, which is now another mount: unmount it", path)
		case e.description == notInBackup:
			p.session.progress.Step(fmt.Sprintf("Warning: %s: the backup has files for %s, which is now excluded: "+
				"to restore them, remove the exclusion and repeat the command", c.Volume.Claim, path))
		default:
			p.session.progress.Step(fmt.Sprintf("Warning: %s: the files for %s are dropped, because it is %s", c.Volume.Claim, path, e.description))
		}
	}
	return stage.Check()
}

// discard removes what was written for a volume and not committed.
func (c *Change) discard() error {
	staged := c.staged
	if staged == nil {
		return nil
	}
	c.staged = nil
	defer staged.filesystem.close()

	if staged.scratch != nil {
		return staged.scratch.remove()
	}
	if staged.stageRecord != nil {
		defer staged.stageRecord.release(staged.filesystem.dir)
	}
	if staged.stage != nil {
		if err := staged.stage.Discard(); err != nil {
			return err
		}
	}

	// A pod must not find an empty directory in the place of a lost one.
	for _, dir := range staged.created {
		removeIfEmpty(dir)
	}
	return nil
}
