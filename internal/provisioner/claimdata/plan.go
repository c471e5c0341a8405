package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// ErrHasData is returned instead of replacing data without being asked to.
var ErrHasData = errors.New("the claim has data: give --overwrite to replace it")

var errNotRetained = errors.New("its present data cannot stay in the trash, and may have what the backup lacks: move that data elsewhere first")

// A Conflict says what happens to a claim that has data.
type Conflict int

// The ways to resolve a conflict.
const (
	Reject    Conflict = iota // change nothing at all
	Overwrite                 // replace the data
	Preserve                  // leave the data, and fill the other claims
)

// A Target is a volume that is to get new data.
type Target struct {
	// Volume is from Objects, or from the index of a backup whose store is being restored.
	Volume *Volume
	// Need is the space that the new data occupies. It is zero for a stream of unknown size. Such a
	// stream is rejected if it turns out to be empty and the volume has data.
	Need Usage
	// Excluded lists the paths inside the volume that the new data does not cover. They are left unchanged.
	Excluded []string
	// Only, if not empty, lists the paths inside the volume that get new data. All else is left unchanged, unless
	// the volume has nothing else. OnlyNeed is the Need of those paths, if it is known that the new data has them all.
	Only     []string
	OnlyNeed Usage
	// Foreign has the paths inside the volume that other applications write, each with the name of one of those. The
	// paths that exist are left unchanged.
	Foreign map[string]string
}

// An Action is what a Plan does with a volume.
type Action int

// The actions.
const (
	// Fill writes the new data to a volume that has no data.
	Fill Action = iota
	// Replace puts the new data in place of the volume's present data.
	Replace
	// Leave retains the volume's present data.
	Leave
	// Share writes nothing: the volume gets the data of another claim, whose directory it shares.
	Share
	// Defer writes nothing: the volume is a disk, which only the running node can assign to the claim.
	Defer
)

// A Change is the part of a Plan that concerns one volume.
type Change struct {
	Target
	Action Action
	// Notes are what the operator should know beforehand, in sentences that follow the claim's name.
	Notes []string

	// at is the directory or device that receives the data.
	at place
	// lost indicates that the volume's directory is gone, as with [errLost], or that a new disk is there to be filled.
	lost bool
	// damaged indicates that the volume is a Directory that cannot be read.
	damaged bool
	// successor is the directory that the claim has got since the backup, or nil; see [succession].
	successor *poolEntry
	enclaves  []enclave
	neighbors []neighbor
	// newVolume indicates that the new data goes into a new volume in the pool, with the size and quota
	// below. Otherwise the data goes into a [treetar.Stage] inside the volume's directory.
	newVolume bool
	size      int64
	quota     dirpool.Quota
	// entry says where the present data is retained.
	entry undolog.Entry
	// erasure is the note that says why the present data will not stay in the trash, or "".
	erasure string
	// lacksSpace indicates that a full disk is the reason for the erasure.
	lacksSpace bool
	// evicts is the older data in the trash that is erased to make room.
	evicts undolog.Entries
	// trashErasures are the notes that say what is erased from the trash.
	trashErasures []string
	// undoes is set if the new data is the former data of that entry.
	undoes *undolog.Entry
	// ahead, if not nil, has the data that [Plan.WriteAhead] has written for a stage.
	ahead *scratch

	// staged is set from [Plan.write] until the new data is committed or discarded.
	staged *staged
}

// Dir returns the directory or device that receives the data.
func (c *Change) Dir() string { return c.at.path }

func (c *Change) notef(format string, args ...any) {
	c.Notes = append(c.Notes, fmt.Sprintf(format, args...))
}

// writes reports whether the volume takes data from the stream.
func (c *Change) writes() bool { return c.Action == Fill || c.Action == Replace }

// A Plan says how volumes get new data. It exists only if all of them can.
type Plan struct {
	Changes []*Change
	// Early indicates that a volume is changed before the end of the stream is read, so the caller must
	// have verified the stream.
	Early bool
	// Unfinished may be set to the claims whose restore the plan repeats. One undo then reverses both attempts.
	Unfinished []string

	session  *Session
	conflict Conflict
	// unchanged, manifestDir and application are as in PlanOptions.
	unchanged   []string
	manifestDir string
	application string
	// podsWillStop indicates that the node is running now, and that the caller stops it before it
	// applies the plan.
	podsWillStop bool
	// sequential indicates that the disks lack the space for the old and the new data of all volumes at
	// once. Each volume is then committed before the next is written.
	sequential bool
	// changed indicates that Apply has begun to swap a volume.
	changed bool
}

// PlanOptions modify the checks of a Plan.
type PlanOptions struct {
	Conflict Conflict
	// IgnoreOwnPods is for a caller that stops the node, or the pods, before it applies the plan.
	IgnoreOwnPods bool
	// RetainOld rejects a volume whose present data would be erased, and not retained in the trash.
	RetainOld bool
	// Unchanged names claims and host directories that get no data, even if they are empty and inside a target.
	Unchanged []string
	// ManifestDir, if not "", is left unchanged if it is inside a target. Its files define other applications too.
	ManifestDir string
	// Application is set for the restore of one application, whose undo then finds it.
	Application string
}

// Plan checks that all targets can get their data, in that order, and changes no data. The error is a
// *RefusedError or a *HasDataError.
func (s *Session) Plan(ctx context.Context, targets []Target, options PlanOptions) (*Plan, error) {
	p := &Plan{session: s, conflict: options.Conflict, unchanged: options.Unchanged, manifestDir: options.ManifestDir, application: options.Application}
	p.podsWillStop = options.IgnoreOwnPods && s.agent != nil
	var entries []poolEntry
	if slices.ContainsFunc(targets, func(t Target) bool { return t.Volume.fromBackup() }) {
		// A pool that cannot be read matters only to its own volumes, whose checks report it.
		entries, _ = s.allEntries(ctx)
	}

	refused := &RefusedError{}
	for _, target := range targets {
		c := &Change{Target: target}
		err := p.place(ctx, c, entries)
		if err == nil {
			err = p.chooseScope(ctx, c)
		}
		if err != nil {
			refused.add(c.Volume, err)
			continue
		}
		p.Changes = append(p.Changes, c)
	}

	p.findShared()
	for _, c := range p.Changes {
		p.includeInner(c)
		if err := p.decide(ctx, c, options); err != nil {
			refused.add(c.Volume, err)
		}
	}
	if len(refused.Claims) == 0 {
		p.joinInner(ctx, options, refused)
	}

	if len(refused.Claims) > 0 {
		return nil, refused
	}

	if left := p.Claims(Leave); len(left) > 0 && options.Conflict == Reject {
		return nil, &HasDataError{Claims: left}
	}
	if err := p.planSpace(ctx); err != nil {
		return nil, err
	}

	for _, c := range p.Changes {
		isRawWrite := c.writes() && c.Volume.Kind == Block
		if p.sequential || isRawWrite {
			p.Early = true
		}
		if options.RetainOld && c.erasure != "" {
			refused.add(c.Volume, errNotRetained)
		}
	}
	if len(refused.Claims) > 0 {
		return nil, refused
	}
	return p, nil
}

// TouchesVolumes reports whether the plan replaces or renames any data.
func (p *Plan) TouchesVolumes() bool {
	return slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.writes() || c.successor != nil })
}

// Erasures returns a sentence for each volume whose present data cannot be retained, and for all that the
// plan erases from the trash.
func (p *Plan) Erasures() (notes []string) {
	for _, c := range p.Changes {
		for _, note := range c.trashErasures {
			notes = append(notes, c.Volume.Claim+": "+note)
		}
		if c.erasure != "" {
			notes = append(notes, c.Volume.Claim+": "+c.erasure)
		}
	}
	return notes
}

// ErasedForSpace returns the volumes whose present data is erased because their disk is too full to keep it.
func (p *Plan) ErasedForSpace() (claims []string) {
	for _, c := range p.Changes {
		if c.lacksSpace {
			claims = append(claims, c.Volume.Claim)
		}
	}
	return claims
}

// CanBeUndone reports whether the plan replaces data, and retains all of that data.
func (p *Plan) CanBeUndone() bool {
	return len(p.Claims(Replace)) > 0 && !slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.erasure != "" })
}

// HasChanged reports whether Apply has replaced the data of any volume, or has begun to.
func (p *Plan) HasChanged() bool { return p.changed }

// Claims returns the claims with that action.
func (p *Plan) Claims(action Action) (claims []string) {
	for _, c := range p.Changes {
		if c.Action == action {
			claims = append(claims, c.Volume.Claim)
		}
	}
	return claims
}

// place finds the directory or device that is to receive the data of a volume.
func (p *Plan) place(ctx context.Context, c *Change, entries []poolEntry) error {
	s := p.session
	v := c.Volume
	if v.Kind == Disk || v.Kind == Block {
		if v.fromBackup() {
			c.Action = Defer
			return nil
		}
		if s.agent == nil {
			// After a restore, the disk may contain the data of a claim that is newer than the store.
			return errors.New(`only a running node can confirm that the disk is this claim's: start it with "holdfast up --detach"`)
		}
	}

	if v.Kind == Directory && v.fromBackup() && v.Record == nil {
		return errors.New("the backup lacks the record of its volume")
	}
	if !filepath.IsAbs(v.Path) {
		return fmt.Errorf("the path %q of its volume is not absolute", v.Path)
	}

	var err error
	c.at, err = s.locate(ctx, v)
	if link, ok := errors.AsType[*LinkError](err); ok {
		link.isFixed = v.fromBackup()
	}
	missing, isDiskMissing := errors.AsType[*presence.MissingDiskError](err)
	c.lost = errors.Is(err, errLost) || (isDiskMissing && missing.State == presence.Replaced)
	switch {
	case errors.Is(err, dirpool.ErrDamaged):
		c.damaged = true
	case err != nil && !c.lost:
		return err
	case v.Kind == Disk:
		// What an interrupted command has left on the disk must not count as used.
		return s.recoverDevice(ctx, v, c.at.path)
	}

	if v.Kind == Directory && v.fromBackup() {
		return p.placeSuccessor(c, entries)
	}
	return nil
}

// placeSuccessor points a change at the directory that its claim has now.
func (p *Plan) placeSuccessor(c *Change, entries []poolEntry) error {
	s := p.session
	v := c.Volume
	found, err := s.succession(v, entries)
	switch {
	case err != nil:
		return err
	case found.obstacle != nil && p.conflict == Preserve:
		return fmt.Errorf("it cannot retain its data: %w: with --overwrite it gets the data of the backup, and that data stays where it is", found.obstacle)
	case found.obstacle != nil && p.conflict == Reject:
		c.Action = Leave
	case found.successor != nil:
		e := found.successor
		path, err := s.attach(e.pool, e.name)
		c.damaged = errors.Is(err, dirpool.ErrDamaged)
		if err != nil && !c.damaged {
			return err
		}
		c.successor = e
		c.at = place{path: path, pool: e.pool, record: e.Record}
		c.lost = false
	}
	return nil
}

// findShared marks the volumes that get their data along with another volume of the plan.
func (p *Plan) findShared() {
	for i, c := range p.Changes {
		if !c.Volume.isHostPath() {
			continue
		}
		for j, other := range p.Changes {
			isCovered := !slices.ContainsFunc(c.paths(), func(path string) bool { return !other.covers(path) })
			if other == c || other.Action != Fill || !isCovered {
				continue
			}
			isEarlierDuplicate := j < i && other.at.data() == c.at.data()
			if isEarlierDuplicate || other.Volume.Kind == Directory {
				c.Action = Share
				c.notef("it shares the directory of %s, and so has the same data", other.Volume.Label())
				break
			}
		}
	}
}

// decide chooses the action for a volume whose place is known.
func (p *Plan) decide(ctx context.Context, c *Change, options PlanOptions) error {
	if c.Action != Fill {
		return nil
	}
	var targets []*Volume
	for _, other := range p.Changes {
		if other.Volume.isHostPath() {
			targets = append(targets, other.Volume)
		}
	}
	c.neighbors = p.session.neighbors(c.Volume, c.at.data(), targets...)
	if err := p.findEnclaves(c); err != nil {
		return err
	}

	hasData, err := p.hasData(ctx, c)
	if err != nil {
		return err
	}
	if hasData && options.Conflict != Overwrite {
		c.Action = Leave
		return nil
	}
	if hasData {
		c.Action = Replace
	}

	if err := checkReplaceable(c); err != nil {
		return err
	}
	if err := p.checkUnused(c, options.IgnoreOwnPods); err != nil {
		return err
	}
	p.addNotes(c)
	return nil
}

// findEnclaves finds what a change must leave alone inside its volume.
func (p *Plan) findEnclaves(c *Change) error {
	keep := func(enclaves []enclave) {
		c.enclaves = slices.DeleteFunc(outermost(enclaves), func(e enclave) bool { return !c.overlaps(filepath.Join(c.at.path, e.path)) })
	}
	if isDevice(c.at.path) {
		keep(append(c.foreignEnclaves(), excludedIn(c.at.path, c.Excluded)...))
		return nil
	}
	s := p.session
	mounts, err := p.session.mountsIn(c.at.path)
	if err != nil {
		return err
	}

	enclaves := slices.Concat(s.enclaves(c.at.path, s.backups), mounts, c.foreignEnclaves())
	if relative, inside := fspath.Rel(s.mounts().Resolve(p.manifestDir), c.at.path); p.manifestDir != "" && inside && relative != "." {
		enclaves = append(enclaves, enclave{path: relative, description: "the node's manifest directory"})
	}
	if !c.damaged {
		enclaves = append(enclaves, excludedIn(c.at.path, c.Excluded)...)
	}
	for _, n := range c.neighbors {
		relative, inside := fspath.Rel(n.dir, c.at.path)
		if inside && n.dir != c.at.data() && c.covers(n.dir) && p.mustExclude(n) {
			enclaves = append(enclaves, enclave{path: relative, description: n.description(), claim: n.claim})
		}
	}
	keep(enclaves)
	return nil
}

// mustExclude reports whether a claim inside the volume of another claim must be excluded when the
// outer claim gets new data. That is so if the inner claim gets its own new data, has data that
// is not to be replaced, or is left out by the operator.
func (p *Plan) mustExclude(n neighbor) bool {
	for _, c := range p.Changes {
		if c.Volume.Claim == n.claim && c.at.data() == n.dir {
			return c.Action != Share || p.hasOwnChange(n.dir)
		}
	}
	if slices.Contains(p.unchanged, n.claim) {
		return true
	}
	if info, err := os.Lstat(n.dir); err == nil && info.Mode().IsRegular() {
		return info.Size() > 0
	}
	empty, err := treetar.IsEmpty(p.session.dataTree(n.dir))
	return err == nil && !empty
}

// hasOwnChange reports whether dir is the volume of a change whose action is not Share.
func (p *Plan) hasOwnChange(dir string) bool {
	return slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.at.data() == dir && c.Action != Share })
}

func (p *Plan) hasData(ctx context.Context, c *Change) (bool, error) {
	switch {
	case c.lost:
		return false, nil
	case c.damaged:
		return true, nil // A repair may recover some data.
	case c.Volume.Kind == Block && c.Need.Space == 0:
		// The size of the new data is unknown, so writeDevice checks the device once the stream is read.
		return p.conflict == Overwrite, nil
	case c.Volume.Kind == Block:
		scan := p.conflict != Overwrite
		return p.session.checkDevice(ctx, c.Volume, c.at.path, c.Need.Space, scan)
	}

	filesystem, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		// The volume is on a device, because opening a directory cannot fail.
		return false, fmt.Errorf("%w: repair it with fsck; or %s", err, wipeRemedy)
	}
	defer filesystem.close()
	empty, err := treetar.IsEmpty(p.presentTree(c, filesystem.dir))
	return !empty, err
}

// wipeRemedy is for a whole disk that is too small for its old and its new data together.
const wipeRemedy = `give its data up by deleting the claim, which wipes the disk unless the reclaim policy is Retain, ` +
	`and then run "holdfast restore --claim CLAIM BACKUP", which creates the claim again`

// checkReplaceable returns an error for a directory whose content is never replaced.
func checkReplaceable(c *Change) error {
	v := c.Volume
	if slices.ContainsFunc(c.paths(), pathclass.IsEssential) {
		return fmt.Errorf(`%s belongs to the host's system: get single files with "holdfast backup-file extract FILE PATH"`, v.Path)
	}
	if len(c.enclaves) > 0 && c.enclaves[0].path == "." {
		return fmt.Errorf("%s is %s", v.Path, c.enclaves[0].description)
	}

	isRestoredDirectory := v.Kind == Directory && v.fromBackup()
	passedOn := isRestoredDirectory && !c.lost && c.at.record.Claim != v.Record.Claim
	if passedOn {
		return fmt.Errorf("its volume has since been given to claim %s", c.at.record.Claim)
	}
	if c.lost && v.isHostPath() {
		// A link to nowhere most likely leads to a disk that is not mounted.
		for path := c.at.data(); path != "/"; path = filepath.Dir(path) {
			if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSymlink {
				if v.Kind == File && path == c.at.data() {
					return fmt.Errorf("%s is a link to a file that does not exist: mount its disk, or create that file", path)
				}
				return fmt.Errorf("%s is a link to a directory that does not exist: mount its disk, or create that directory", path)
			}
		}
	}
	return nil
}

// checkUnused returns an error if a container can write to the data that a change replaces.
func (p *Plan) checkUnused(c *Change, ignoreOwnPods bool) error {
	dirs := []string{c.at.path}
	if isDevice(c.at.path) {
		// Unless the change is partial, Apply excludes the claim's pods. The kernel rejects a second exclusive user.
		var err error
		if dirs, err = mountPointsOf(c.at.path); err != nil || !c.isPartial() {
			return err
		}
	}
	// The pods of the claims inside the volume count too, although their directories are left
	// unchanged: the paths to those directories may lead through directories that are replaced.
	var except []string
	for _, e := range c.enclaves {
		if e.claim == "" {
			except = append(except, e.path)
		}
	}

	for _, dir := range dirs {
		writers, err := p.session.writersOfPart(dir, c.Only, except)
		if err != nil {
			return err
		}
		for _, w := range writers {
			if !w.own || !ignoreOwnPods {
				return fmt.Errorf("%s is in use by %s: stop that first", c.Volume.Path, w)
			}
		}
	}
	return nil
}

// addNotes says what is unusual about a change.
func (p *Plan) addNotes(c *Change) {
	v := c.Volume
	if c.damaged {
		c.notef("its volume is damaged, and is replaced by a new one")
	}
	c.noteScope()
	for _, e := range c.enclaves {
		path := filepath.Join(c.at.path, e.path)
		isTarget := slices.ContainsFunc(p.Changes, func(other *Change) bool { return other.Volume.Claim == e.claim })
		if _, err := os.Lstat(path); err == nil && !isTarget && !e.isForeign {
			if !v.isHostPath() {
				path = e.path // The owner knows a claim by its name, and many claims may have the same note.
			}
			c.notef("%s is %s, and is left unchanged", path, e.description)
		}
	}

	for _, n := range c.neighbors {
		isTarget := slices.ContainsFunc(p.Changes, func(other *Change) bool { return other.Volume.Claim == n.claim })
		isAbove := fspath.Within(c.at.data(), n.dir)
		if isAbove && !isTarget && v.Kind == Path {
			c.notef("%s shares its files, and has the new data too", n.label)
		}
		isLeft := slices.ContainsFunc(c.enclaves, func(e enclave) bool { return fspath.Within(n.dir, filepath.Join(c.at.path, e.path)) })
		switch {
		case isAbove, isTarget, isLeft, !c.covers(n.dir):
		case slices.ContainsFunc(v.Inner, func(inner *Volume) bool { return inner.Claim == n.claim }):
			c.notef("%s is inside it and has no data, so it is filled too", n.label)
		default:
			c.notef("%s is inside it and has no data, so it is filled too; that copy may be inconsistent, so restore it from its own backup", n.label)
		}
	}

	if c.Action == Replace && p.session.isExported(v, c.at.record) {
		c.notef("it was exported, so its present data may be a cluster's")
	}

	if v.Mount == "" || !v.fromBackup() {
		return
	}
	dir := fspath.Real(p.session.diskDir(v, c.at))
	if point := p.session.mounts().PointOf(dir); presence.IsBare(v.Mount, presence.Seen{Path: dir, Point: point}) {
		c.notef("it was on a disk that was mounted at %s. Nothing is mounted there, so its data goes to the filesystem of %s", v.Mount, point)
	}
}
