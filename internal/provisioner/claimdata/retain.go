package claimdata

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

func (g *Gate) undoLog() undolog.Log {
	return undolog.Log(filepath.Join(g.cfg.Owner.StateDir, "undo"))
}

// newEntry chooses where the present data of a volume would be retained. The entry has no ID yet.
func (g *Gate) newEntry(v *Volume, at place) undolog.Entry {
	e := undolog.Entry{
		State:    undolog.Pending,
		Claim:    v.Claim,
		ClaimUID: string(v.ClaimUID),
		Path:     at.path,
		IsFile:   v.Kind == File,
		Pool:     string(g.trashFor(v, at)),
		Volume:   dirpool.Prefix + cmp.Or(string(v.ClaimUID), "path"),
		Bytes:    v.Spec.Resources.Requests.Storage().Value(),
		Period:   g.trashPeriod(v.storageClass()),
	}
	switch {
	case v.Kind == Directory:
		e.Volume = dirpool.VolumeName(v.dirName())
	case v.isHostPath() && e.Pool == "" && g.cfg.ConfineDir == "":
		e.Top = topOf(nearestExisting(at.path))
	}
	return e
}

// topOf returns the highest directory to which files can be renamed from dir.
func topOf(dir string) string {
	for dir != "/" && sameSubvolume(dir, filepath.Dir(dir)) {
		dir = filepath.Dir(dir)
	}
	return dir
}

// begin records all changes of a plan in the undo log, before the first change is made.
func (p *Plan) begin() {
	if p.changed {
		return
	}
	p.changed = true
	s := p.session
	add := func(all undolog.Entries) undolog.Entries {
		ofApplication := all.Filter(func(e undolog.Entry) bool { return e.Application == p.application })
		s.restore = cmp.Or(s.restore, ofApplication.Interrupted(p.Unfinished), all.NextID(time.Now()))
		for _, c := range p.Changes {
			if !c.writes() {
				continue
			}
			c.entry.ID = all.NextID(time.Now())
			if c.undoes == nil {
				c.entry.Restore = s.restore
			}
			all = append(all, c.entry)
		}
		return all
	}

	// A full root directory must not prevent the restore of a claim on another disk.
	if err := s.undoLog().Update(add); err != nil {
		add(nil) // The data needs its names in the trash nevertheless.
		s.progress.Step(fmt.Sprintf(`Warning: "restore --undo" will not find the replaced data, and it expires only in a pool: %v`, err))
	}
}

// trashesOf returns the trashes outside the pools that may have the data of an entry, the preferred trash
// first. top is the top directory of the entry's volume.
func trashesOf(e undolog.Entry, top string) []fstrash.Trash {
	if e.Top == "" || e.Top == top {
		return []fstrash.Trash{fstrash.Trash(top)}
	}
	return []fstrash.Trash{fstrash.Trash(e.Top), fstrash.Trash(top)}
}

// findRetained returns the directory with the former data of an entry, or "".
func findRetained(e undolog.Entry, top string) string {
	if e.Pool != "" {
		dir := dirpool.Pool(e.Pool).DeletedPath(e.Name())
		// The directory of an image file exists only while that is mounted.
		if exists(dir) || (e.Whole && exists(filepath.Dir(dir))) {
			return dir
		}
	}
	for _, trash := range trashesOf(e, top) {
		if trash.Has(e.Name()) {
			return trash.Path(e.Name())
		}
	}
	return ""
}

// retain moves the directory old, with the replaced files of the volume at top, to the first trash that
// accepts it.
func (g *Gate) retain(e undolog.Entry, top, old string) (err error) {
	if e.Period == 0 {
		return nil
	}
	// Without a digest, an undo warns that it cannot check the data.
	if digest, err := fstrash.Digest(old); err == nil {
		_ = g.undoLog().Edit(e.ID, func(e *undolog.Entry) { e.Digest = digest })
	}

	if pool := dirpool.Pool(e.Pool); pool != "" && g.cfg.Owner.Register(pool) == nil {
		err = pool.Receive(old, e.Name(), dirpool.Record{Claim: e.Claim, Bytes: max(e.Bytes, 1)}, e.Period)
	}
	for _, trash := range trashesOf(e, top) {
		if exists(old) {
			err = trash.Put(old, e.Name())
		}
	}
	return err
}

// retainInterrupted is retain for a replacement that another process has begun. only is its [Target.Only].
func (g *Gate) retainInterrupted(v *Volume, top filesystem, only []string, old string) error {
	if empty, err := treetar.IsEmpty(treetar.Tree{Dir: old}); err != nil || empty {
		return err
	}
	defer g.TrashChanged()
	at := place{path: top.dir}
	if top.mount != nil {
		at.path = top.mount.Name()
	}

	entries, _ := g.undoLog().Read() // A damaged log must not keep a pod from its data.
	if entries = entries.Filter(func(e undolog.Entry) bool { return e.Path == at.path && slices.Equal(e.Only, only) }); len(entries) > 0 {
		if e := entries[len(entries)-1]; e.State == undolog.Pending && findRetained(e, top.dir) == "" {
			return g.retain(e, top.dir, old)
		}
	}

	// The process was of an earlier release, or could not write the log.
	if v.Kind == Directory {
		at.record, _ = g.poolOf(v).Record(v.dirName()) // a damaged record is the provisioner's to report
	}
	e := g.newEntry(v, at)
	e.Only = only
	e.ID = time.Now().UnixNano()
	_ = g.undoLog().Update(func(all undolog.Entries) undolog.Entries { // The entry only lets the data expire.
		e.ID = all.NextID(time.Now())
		return append(all, e)
	})
	return g.retain(e, top.dir, old)
}

// reportRetained says where the former data of a volume is.
func (p *Plan) reportRetained(c *Change) {
	top := c.staged.filesystem
	volumeDir := cmp.Or(top.dir, c.entry.Path)
	dir := findRetained(c.entry, volumeDir)
	if dir == "" {
		return
	}
	s := p.session
	s.progress.Detail(fmt.Sprintf("%s: its former data is in the trash, in %s", c.Volume.Claim, top.describe(dir)))
	if fspath.Within(dir, volumeDir) && len(c.Only) == 0 {
		s.progress.Step(fmt.Sprintf(`Warning: until that data expires, containers see an empty directory %s in the volume and cannot remove it, `+
			`which fails "rsync --delete" and "initdb" there; to erase the data now and give up the undo, run %q`,
			treetar.TrashName, s.cfg.Command.Arg("disks", "wipe", c.entry.Name())))
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
