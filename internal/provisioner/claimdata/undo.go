package claimdata

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// ErrNothingToUndo is returned if the undo log has no restore of the selected claims.
var ErrNothingToUndo = errors.New("there is no restore or import to undo: replaced data is retained only for the trashPeriod, by default a day")

var errNotInTrash = errors.New("its former data has expired, was erased to free space, or was taken out of the trash")

// An Undo reverses one restore or import. It renames the retained data into place, so it needs no free space.
// An undo that was interrupted continues when it is repeated.
type Undo struct {
	// AcceptChanged brings back former data even if it has been changed in the trash.
	AcceptChanged bool
	// Foreign has the [Target.Foreign] of each claim, for the undo of one application.
	Foreign map[string]map[string]string

	gate    *Gate
	entries undolog.Entries
}

// LastRestore returns the undo of the selected claims in the last restore that has changed any of them. If
// application is not "", it passes over the restores of other applications.
func (g *Gate) LastRestore(application string, selected func(claim string) bool) (*Undo, error) {
	all, err := g.undoLog().Read()
	if err != nil {
		return nil, err
	}
	all = all.Filter(func(e undolog.Entry) bool {
		return application == "" || e.Application == "" || e.Application == application
	})
	entries := all.LastRestore(selected)
	if len(entries) == 0 {
		return nil, ErrNothingToUndo
	}
	return &Undo{gate: g, entries: entries}, nil
}

// Claims returns the claims and host directories of the undo.
func (u *Undo) Claims() []string { return u.entries.Claims() }

// Time returns the time of the restore.
func (u *Undo) Time() time.Time { return u.entries[0].Time() }

// WasEmpty reports whether all volumes were empty before the restore, so that the undo changes no data.
func (u *Undo) WasEmpty() bool {
	return !slices.ContainsFunc(u.entries, func(e undolog.Entry) bool { return !e.WasEmpty })
}

// LacksData reports whether any of the former data is known to have left the trash. It mounts no device.
func (u *Undo) LacksData() bool {
	return slices.ContainsFunc(u.entries, func(e undolog.Entry) bool {
		if e.WasEmpty || e.State != undolog.Replaced {
			return false
		}
		return e.Period == 0 || (!isDevice(e.Path) && findRetained(e, e.Path) == "")
	})
}

// Finish records that the undo is complete, so that the next undo reverses the restore before it.
func (u *Undo) Finish() error {
	return u.gate.undoLog().Update(func(all undolog.Entries) undolog.Entries {
		all = all.Filter(func(e undolog.Entry) bool { return !u.entries.Has(e.ID) || e.State != undolog.Undoing })
		for i := range all {
			if u.entries.Has(all[i].ID) {
				all[i].Restore = 0
			}
		}
		return all
	})
}

// PlanUndo is Plan for an undo. The plan is applied without a Source.
func (s *Session) PlanUndo(ctx context.Context, u *Undo, objects Objects, ignoreOwnPods bool) (*Plan, error) {
	p := &Plan{session: s, conflict: Overwrite}
	refused := &RefusedError{}
	for _, claim := range u.Claims() {
		c, err := p.planUndo(ctx, u, claim, objects)
		if err == nil && c.writes() {
			err = p.checkUnused(c, ignoreOwnPods)
		}
		if err != nil {
			refused.add(hostVolumeOf(u.entriesOf(claim)[0]), err)
			continue
		}
		p.Changes = append(p.Changes, c)
	}
	if len(refused.Claims) > 0 {
		return nil, refused
	}
	return p, nil
}

func (u *Undo) entriesOf(claim string) undolog.Entries {
	return u.entries.Filter(func(e undolog.Entry) bool { return e.Claim == claim })
}

// hostVolumeOf returns the volume of an entry. For a claim, the result has only the name.
func hostVolumeOf(e undolog.Entry) *Volume {
	if e.IsFile {
		return HostFile(e.Claim)
	}
	return HostDirectory(e.Claim)
}

// planUndo plans the undo of one volume. The volume has several entries if its restore was repeated after an
// interruption. The first replacement that took effect has the data from before the restore.
func (p *Plan) planUndo(ctx context.Context, u *Undo, claim string, objects Objects) (_ *Change, err error) {
	entries := u.entriesOf(claim)
	first := entries[0]
	v := hostVolumeOf(first)
	if !filepath.IsAbs(first.Claim) {
		v, err = objects.Find(first.Claim)
		if err != nil {
			return nil, err
		}
	}
	c := &Change{Target: Target{Volume: v, Only: first.Only, Foreign: u.Foreign[claim]}, Action: Leave}
	switch {
	case first.ClaimUID != "" && first.ClaimUID != string(v.ClaimUID):
		return nil, errors.New(`the claim has been created again since the restore: see "holdfast disks" for its former data`)
	case first.WasEmpty:
		c.notef("it was empty before the restore, and retains its present data")
		return c, nil
	case first.Period == 0:
		return nil, errNotInTrash
	}

	if err := p.place(ctx, c, nil); err != nil {
		return nil, err
	}
	if c.at.path != first.Path || (first.IsFile && !slices.Equal(c.at.only(), first.Only)) {
		return nil, fmt.Errorf("its volume has moved from %s since the restore", first.Path)
	}
	top, err := openFilesystem(ctx, v, c.at.path, false)
	if err != nil {
		return nil, err
	}
	defer top.close()
	if err := p.session.recoverTree(v, top); err != nil {
		return nil, err
	}

	for _, e := range entries {
		switch {
		case findRetained(e, top.dir) != "":
			if err := u.checkUnchanged(c, e, top); err != nil {
				return nil, err
			}
			return c, p.planReturn(c, e, top.dir)
		case e.State == undolog.Replaced:
			return nil, errNotInTrash
		case e.State == undolog.Undoing:
			c.notef("an earlier attempt has brought its former data back")
			return c, nil
		}
	}
	if found := p.session.lookalikeIn(top); found != "" {
		return nil, fmt.Errorf("%s: %s", found.cause(), found.remedy())
	}
	c.notef("the restore was interrupted before it changed this data")
	return c, nil
}

// checkUnchanged returns an error if the former data of an entry has been changed in the trash. Containers cannot
// reach the trash, but the host's own processes can.
func (u *Undo) checkUnchanged(c *Change, e undolog.Entry, top filesystem) error {
	if e.Whole {
		return nil
	}
	if e.Digest == "" {
		c.notef("it is not known whether its former data has been changed in the trash")
		return nil
	}
	dir := findRetained(e, top.dir)
	digest, err := fstrash.Digest(dir)
	switch {
	case digest == e.Digest:
		return nil
	case u.AcceptChanged:
		c.notef("its former data has been changed in the trash, and comes back as it is now")
		return nil
	case err != nil:
		return fmt.Errorf("check its former data: %w: give --partial to bring it back unchecked", err)
	default:
		return fmt.Errorf("its former data in %s has been changed since the restore: give --partial to bring it back as it is now", top.describe(dir))
	}
}

// planReturn makes a change bring back the data of an entry. top is the top directory of the volume.
func (p *Plan) planReturn(c *Change, e undolog.Entry, top string) error {
	c.Action = Replace
	c.undoes = &e
	c.newVolume = e.Whole
	c.Only = e.Only
	former := findRetained(e, top)
	for _, path := range e.Unchanged {
		switch {
		case e.Whole, !c.overlaps(filepath.Join(c.at.path, path)):
		case treetar.Occupies(former, path):
			// The restore has replaced a parent of the path, such as a symlink, so the undo does too.
			c.notef("the excluded path %s is replaced too, because the former data needs its place", path)
		default:
			c.Excluded = append(c.Excluded, path)
		}
	}
	// The neighbors are found afterwards, because the entry already says which of them are left unchanged.
	if err := p.findEnclaves(c); err != nil {
		return err
	}
	c.neighbors = p.session.neighbors(c.Volume, c.at.data())
	for _, enclave := range c.enclaves {
		switch {
		case !e.Whole && !treetar.Occupies(former, enclave.path):
		case enclave.isForeign:
			return fmt.Errorf("the undo would also replace %s, which is %s: %s", enclave.path, enclave.description, c.wholeRemedy("undo the restore of"))
		default:
			return fmt.Errorf("%s is now %s, and is in the way of the former data: move or unmount it", filepath.Join(c.at.path, enclave.path), enclave.description)
		}
	}

	if e.Whole {
		top = string(c.at.pool)
	}
	d, err := diskOf(top)
	if err != nil {
		return err
	}
	p.chooseTrash(c, d, 0)
	return nil
}

// stageUndo is write for an undo. The former data stays in the trash until it is committed.
func (p *Plan) stageUndo(ctx context.Context, c *Change) error {
	if c.newVolume {
		c.staged = &staged{}
		return nil
	}
	if err := p.stage(ctx, c, func(string) error { return nil }); err != nil {
		return err
	}
	former := findRetained(*c.undoes, c.staged.filesystem.dir)
	if former == "" {
		return errNotInTrash
	}
	return c.staged.stage.CheckFrom(former)
}

// commitRetained replaces the content of the volume at top by the former data of an entry.
func commitRetained(stage *treetar.Stage, e undolog.Entry, top string, rescue treetar.Rescue) error {
	dir := findRetained(e, top)
	if dir == "" {
		return errors.Join(errNotInTrash, stage.Discard())
	}
	if err := stage.CommitFrom(dir, rescue); err != nil {
		return err
	}
	for _, trash := range trashesOf(e, top) {
		trash.Tidy()
	}
	if e.Pool != "" {
		_ = dirpool.Pool(e.Pool).Expire(e.Name()) // Only a record is left there, which would expire by itself.
	}
	return nil
}
