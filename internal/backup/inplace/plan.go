// Package inplace restores a manifest directory where it is.
//
// Owners keep data next to their manifests, and the node cannot know every program that writes there. So a restore
// goes by what the backup lists, and by what the node reads:
//
//	a manifest, in the backup or now       is written, replaced or removed
//	another file or directory of a backup  is written if it is missing or empty; with Overwrite it is also replaced,
//	                                       unless it has a name that the backup is missing
//	anything else                          is never touched
//
// Single old files could corrupt a database: SQLite replays a stale log over a newer file. So a directory without
// manifests is restored whole or not at all, and so is a family of files next to manifests, such as app.db and app.db-wal.
// Behind a symlink and in a pod's volume, only what is missing is written.
//
// [New] reads both trees and changes nothing. Its edits are data, which rootswap commits along with the node's store,
// and which [Apply] repeats after a crash (edit.go).
package inplace

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// Config describes the two trees of a restore. A name is a path relative to the top of either tree.
type Config struct {
	// Dir is the manifest directory, which may be missing.
	Dir string
	// Saved has the backup's files and directories with their permissions, and Links has the target of each of its
	// symlinks by name. Under the name of a link, Saved has what the node read through it.
	Saved string
	Links map[string]string
	// UsedFiles returns the paths that the node reads in a manifest directory.
	UsedFiles func(dir string) ([]string, error)
	// Volumes are the real paths that pods are known to write, and Stored are those of the backup's volumes.
	Volumes, Stored []string
	Overwrite       bool
}

// A Plan says how a manifest directory gets the files of a backup.
type Plan struct {
	Edits []Edit
	// Left has the names that stay as they are, although the backup has other files for them.
	Left []string
	// Links has the real path of the target of each of the backup's symlinks that the directory will have, by the
	// link's real path.
	Links map[string]string
}

// Names returns the names of the edits with one of some operations.
func (p Plan) Names(ops ...Op) (names []string) {
	for _, e := range p.Edits {
		if slices.Contains(ops, e.Op) {
			names = append(names, string(e.Name))
		}
	}
	return names
}

// A zone says what a restore may do below a directory.
type zone int

const (
	// own is the manifest directory itself, where the rules of the package apply in full.
	own zone = iota
	// whole is a directory without manifests that gets all files of the backup.
	whole
	// linked is the target of a symlink, which gets what is missing.
	linked
	// volume is a directory with a pod's data, which gets only missing manifests.
	volume
)

// An entry is a name, and the place that it has on the host.
type entry struct {
	name string
	path string // in a real directory
	zone zone
	// hasNewerRelative is set if a file of its family stays, and the backup does not have that file's content.
	hasNewerRelative bool
}

func (e entry) child(name string) entry {
	return entry{name: filepath.Join(e.name, name), path: filepath.Join(e.path, name), zone: e.zone}
}

type planner struct {
	Config
	plan Plan

	// manifests has the names of the files that the node reads, in either tree.
	manifests sets.Set[string]
	// mixed has the directories that contain a manifest or a volume, and so are restored entry by entry.
	mixed sets.Set[string]
	// inUse has the directories that contain a manifest now.
	inUse sets.Set[string]
	// unsaved has, for each directory, the entries to visit that Saved may not have.
	unsaved map[string][]string
}

// New plans the restore of a manifest directory.
func New(cfg Config) (Plan, error) {
	cfg.Dir = presence.Target(cfg.Dir)
	p := &planner{Config: cfg, plan: Plan{Links: map[string]string{}}, manifests: sets.New[string](), unsaved: map[string][]string{}}
	p.mixed, p.inUse = sets.New("."), sets.New[string]()
	if err := p.findManifests(); err != nil {
		return Plan{}, err
	}
	for name := range p.Links {
		p.addUnsaved(name)
	}
	for _, path := range slices.Concat(p.Volumes, p.Stored) {
		if name, isInside := fspath.Rel(path, p.Dir); isInside {
			p.addMixed(filepath.Dir(name))
		}
	}

	top := entry{name: ".", path: p.Dir}
	if p.isNew(top) {
		p.edit(top, Edit{Op: MakeDir})
	}
	if err := p.visitChildren(top); err != nil {
		return Plan{}, fmt.Errorf("compare %s with the backup: %w", cfg.Dir, err)
	}
	return p.plan, nil
}

// isNew reports whether a directory for manifests has none yet, and is not one that the owner has shared. It then gets the
// permissions of the backup: manifests contain Secrets, and the directory may exist only as the way to a disk or a volume.
func (p *planner) isNew(dir entry) bool { return !p.inUse.Has(dir.name) && !isShared(dir.path) }

func (p *planner) findManifests() error {
	saved, err := p.UsedFiles(p.Saved)
	if err != nil {
		return fmt.Errorf("read the manifests of the backup: %w", err)
	}
	present, err := p.UsedFiles(p.Dir)
	if err != nil {
		return fmt.Errorf("read the manifests in %s: %w", p.Dir, err)
	}

	// A file that the node reads through a symlink is a manifest under its real name too.
	for _, path := range saved {
		name, _ := fspath.Rel(path, p.Saved)
		p.addManifest(filepath.Join(p.Dir, name))
		for link, target := range p.Links {
			if below, isBehind := fspath.Rel(name, link); isBehind {
				p.addManifest(filepath.Join(targetOf(filepath.Join(p.Dir, link), target), below))
			}
		}
	}
	for _, path := range present {
		p.addManifest(path)
		p.addManifest(fspath.Real(path))
		for name, isInside := fspath.Rel(path, p.Dir); isInside && !p.inUse.Has(name); name = filepath.Dir(name) {
			p.inUse.Insert(name)
		}
	}
	return nil
}

func (p *planner) addManifest(path string) {
	if name, isInside := fspath.Rel(path, p.Dir); isInside && name != "." {
		p.manifests.Insert(name)
		p.addMixed(filepath.Dir(name))
		p.addUnsaved(name)
	}
}

func (p *planner) addMixed(name string) {
	for ; !p.mixed.Has(name); name = filepath.Dir(name) {
		p.mixed.Insert(name)
		p.addUnsaved(name)
	}
}

func (p *planner) addUnsaved(name string) {
	dir := filepath.Dir(name)
	p.unsaved[dir] = append(p.unsaved[dir], filepath.Base(name))
}

// targetOf returns the real path to which a symlink in a real directory leads, or would lead.
func targetOf(link, target string) string {
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(link), target)
	}
	return presence.Target(target)
}

func (p *planner) visitChildren(dir entry) error {
	children := sets.New(p.unsaved[dir.name]...)
	saved, err := os.ReadDir(p.savedPath(dir))
	if err != nil && !isMissing(err) {
		return err
	}
	for _, child := range saved {
		children.Insert(child.Name())
	}

	newer, err := p.newerFamilies(dir)
	if err != nil {
		return err
	}
	for _, child := range sets.List(children) {
		e := dir.child(child)
		e.hasNewerRelative = newer.Has(familyOf(child))
		if err := p.visit(e); err != nil {
			return err
		}
	}
	return nil
}

// mayReplace reports whether the backup's version of a file may take the place of the present one.
func (p *planner) mayReplace(e entry) bool {
	isRequested := p.Overwrite && !e.hasNewerRelative && !slices.Contains(p.Volumes, e.path)
	return e.zone == whole || (e.zone == own && (p.isRead(e.name) || isRequested))
}

// isRead reports whether a file decides what the node runs.
func (p *planner) isRead(name string) bool {
	return p.manifests.Has(name) || filepath.Base(name) == manifestdir.IgnoreFile
}

func (p *planner) visit(e entry) error {
	kind, err := kindOf(e.path)
	if err != nil {
		return err
	}
	target, isSavedLink := p.Links[e.name]
	switch {
	case kind == link:
		return p.visitLink(e)
	case isSavedLink && isVacant(e.path) && p.edit(e, Edit{Op: MakeLink, Target: archive.ExactName(target)}):
		return p.follow(e, target)
	default:
		return p.visitContent(e)
	}
}

// visitLink handles a symlink of the host. Only a second name for manifests inside the directory is ever changed.
func (p *planner) visitLink(e entry) error {
	present, err := os.Readlink(e.path)
	if err != nil {
		return err
	}
	saved, isSavedLink := p.Links[e.name]
	inside, leadsInside := fspath.Rel(targetOf(e.path, present), p.Dir)
	isManifest := leadsInside && e.zone == own && p.leadsToManifest(e.name)

	switch {
	case saved == present:
		return p.follow(e, saved)
	case isManifest && isSavedLink && p.edit(e, Edit{Op: MakeLink, Target: archive.ExactName(saved)}):
		return p.follow(e, saved)
	case isManifest && !p.has(e.name):
		p.edit(e, Edit{Op: Remove})
	case !isSavedLink && !leadsInside && p.leadsToManifest(e.name) && !exists(targetOf(e.path, present)):
		// Earlier releases stored what is behind a link without the link, and that is missing now.
		return p.follow(e, present)
	case !leadsInside || !p.has(inside):
		p.leave(e)
	}
	return nil
}

func (p *planner) leadsToManifest(name string) bool {
	return slices.ContainsFunc(p.manifests.UnsortedList(), func(manifest string) bool { return fspath.Within(manifest, name) })
}

// follow restores what the backup has behind a symlink that the directory will have.
func (p *planner) follow(e entry, target string) error {
	path := targetOf(e.path, target)
	p.plan.Links[e.path] = path
	if inside, leadsInside := fspath.Rel(path, p.Dir); leadsInside && p.has(inside) {
		return nil // It is restored under its own name.
	}
	return p.visitContent(entry{name: e.name, path: path, zone: linked})
}

func (p *planner) visitContent(e entry) error {
	saved, err := kindOf(p.savedPath(e))
	if err != nil {
		return err
	}
	present, err := kindOf(e.path)
	if err != nil {
		return err
	}

	switch {
	case !p.manifests.Has(e.name) && !p.mixed.Has(e.name) && p.isStored(e.path):
		return nil // Earlier releases saved some volumes among the manifests too, but not as of one instant.
	case saved == file:
		p.visitFile(e, present)
	case saved == directory && (present == missing || present == directory):
		return p.visitDir(e)
	case saved == directory:
		p.leave(e)
	case present == directory && p.mixed.Has(e.name):
		return p.visitChildren(p.inZoneOf(e))
	case present == file && e.zone == own && p.manifests.Has(e.name) && digest(e.path) != "":
		// What cannot be read may be no manifest at all, and cannot be set aside.
		p.edit(e, Edit{Op: Remove})
	}
	return nil
}

// visitFile handles a file of the backup.
func (p *planner) visitFile(e entry, present kind) {
	mayFill := p.isRead(e.name) || (e.zone != volume && !e.hasNewerRelative)
	isWritten := (p.mayReplace(e) && present == file) || (mayFill && (isVacant(e.path) || isEmptyFile(e.path)))
	if !isSameFile(p.savedPath(e), e.path) && (!isWritten || !p.edit(e, Edit{Op: WriteFile})) {
		p.leave(e)
	}
}

// visitDir handles a directory of the backup, in whose place the host has a directory or nothing.
func (p *planner) visitDir(e entry) error {
	isEmpty := !hasFiles(e.path)
	mayReplace := p.Overwrite && e.zone == own && filepath.Base(e.name) != archive.GitDir
	switch {
	case e.zone == whole, p.mixed.Has(e.name) && isEmpty:
	case p.mixed.Has(e.name):
		if p.isNew(e) && p.leadsToManifest(e.name) && !hasSamePermissions(p.savedPath(e), e.path) {
			p.edit(e, Edit{Op: MakeDir})
		}
		return p.visitChildren(p.inZoneOf(e))
	case e.zone != volume && isEmpty, mayReplace && p.hasAllNames(e):
		e.zone = whole
	default:
		p.leave(e)
		return nil
	}

	if !hasSamePermissions(p.savedPath(e), e.path) && !p.edit(e, Edit{Op: MakeDir}) {
		p.leave(e)
		return nil
	}
	return p.visitChildren(e)
}

// inZoneOf returns a directory that has files with the zone of its entries.
func (p *planner) inZoneOf(dir entry) entry {
	if slices.Contains(p.Volumes, dir.path) {
		dir.zone = volume
	}
	return dir
}

// hasAllNames reports whether the backup has the name of each file that is in a directory now.
func (p *planner) hasAllNames(dir entry) bool {
	return !containsFile(dir.path, func(relative string) bool { return !p.has(filepath.Join(dir.name, relative)) })
}

// has reports whether the backup has a name.
func (p *planner) has(name string) bool {
	_, err := os.Lstat(filepath.Join(p.Saved, name))
	return err == nil || p.Links[name] != ""
}

// isStored reports whether the backup has a path as a part of a volume. A volume around the whole directory does not count.
func (p *planner) isStored(path string) bool {
	return slices.ContainsFunc(p.Stored, func(dir string) bool { return fspath.Within(path, dir) && !fspath.Within(p.Dir, dir) })
}

func (p *planner) savedPath(e entry) string { return filepath.Join(p.Saved, e.name) }

// edit adds an edit of an entry, unless the host would reject it. An edit that fails would keep the node from starting.
func (p *planner) edit(e entry, edit Edit) (isAdded bool) {
	if !isEditable(e.path, edit.Op) {
		return false
	}
	edit.Name, edit.Path = archive.ExactName(e.name), archive.ExactName(e.path)
	p.plan.Edits = append(p.plan.Edits, edit)
	return true
}

// leave records an entry that stays as it is, if the backup has other files for it. git's files change with every fetch.
func (p *planner) leave(e entry) {
	saved := p.savedPath(e)
	differs := containsFile(saved, func(relative string) bool {
		return digest(filepath.Join(saved, relative)) != digest(filepath.Join(e.path, relative))
	})
	if differs && filepath.Base(e.name) != archive.GitDir {
		p.plan.Left = append(p.plan.Left, e.name)
	}
}

// A kind is the type of a file, as far as it matters to a plan.
type kind int

const (
	missing kind = iota
	file
	directory
	link
	special
)

func kindOf(path string) (kind, error) {
	info, err := os.Lstat(path)
	switch {
	case isMissing(err):
		return missing, nil
	case err != nil:
		return missing, err
	default:
		kinds := map[fs.FileMode]kind{0: file, fs.ModeDir: directory, fs.ModeSymlink: link}
		return cmp.Or(kinds[info.Mode().Type()], special), nil
	}
}

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }
