package claimdata

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// Several applications may keep their data in one volume, each in its own subPath. A change is partial if it replaces
// only some paths of its volume, or leaves the paths of other applications. Pods that use the rest keep running.

// A Filter selects a part of the stream of a volume.
type Filter = treetar.Filter

// ErrLinkedOutside is [treetar.ErrLinkedOutside].
var ErrLinkedOutside = treetar.ErrLinkedOutside

func (c *Change) isPartial() bool {
	return len(c.Only) > 0 || slices.ContainsFunc(c.enclaves, func(e enclave) bool { return e.isForeign })
}

// PartialClaims returns the claims and host paths of which the plan replaces only a part.
func (p *Plan) PartialClaims() (claims []string) {
	for _, c := range p.Changes {
		if c.isPartial() {
			claims = append(claims, c.Volume.Claim)
		}
	}
	return claims
}

// paths returns the files and directories that a change replaces, apart from the enclaves in them.
func (c *Change) paths() (paths []string) {
	if len(c.Only) == 0 {
		return []string{c.at.path}
	}
	for _, relative := range c.Only {
		paths = append(paths, filepath.Join(c.at.path, relative))
	}
	return paths
}

// covers reports whether a path of the host is within the paths of a change.
func (c *Change) covers(path string) bool {
	return slices.ContainsFunc(c.paths(), func(own string) bool { return fspath.Within(path, own) })
}

// overlaps reports whether a mount of a path of the host shows any of the paths of a change.
func (c *Change) overlaps(path string) bool {
	return slices.ContainsFunc(c.paths(), func(own string) bool { return shows(path, own) })
}

// presentTree returns the data that a change replaces. top is the top directory of its volume.
func (p *Plan) presentTree(c *Change, top string) treetar.Tree {
	tree := p.session.dataTree(top, enclavePaths(c.enclaves)...)
	tree.Only = c.Only
	return tree
}

// chooseScope decides whether a change that was requested for a part of its volume stays restricted to that part. If the
// volume has nothing else, it is restored as a whole: no other application then starts empty, and a volume with an
// enforced size needs no space for two versions.
func (p *Plan) chooseScope(ctx context.Context, c *Change) error {
	if c.at.file != "" {
		c.Only = []string{c.at.file}
	}
	for _, relative := range c.Only {
		if relative == "." || !fs.ValidPath(relative) {
			return fmt.Errorf("%q is no valid path inside a volume", relative)
		}
	}
	switch {
	case c.at.file != "", len(c.Only)+len(c.Foreign) == 0:
		return nil
	case c.damaged && len(c.Foreign) > 0:
		return fmt.Errorf("its volume is damaged, and other applications use it too: %s", c.wholeRemedy("restore"))
	case c.damaged, c.lost, c.Action != Fill, c.Volume.Kind == Block:
		c.widen()
		c.Foreign = nil
		return nil
	}

	top, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		return err
	}
	defer top.close()
	isEmpty, err := treetar.IsEmpty(p.session.dataTree(top.dir))
	switch {
	case err != nil:
		return err
	case isEmpty:
		c.widen()
		c.Foreign = nil
		return nil
	case len(c.Only) == 0:
		return nil
	}

	hasNothingElse, err := treetar.IsEmpty(p.session.dataTree(top.dir, c.Only...))
	if err != nil {
		return err
	}
	// Without OnlyNeed, the new data may turn out to lack a path, which must then stay.
	if hasNothingElse && c.OnlyNeed != (Usage{}) {
		c.widen()
		return nil
	}
	c.Need = c.OnlyNeed
	if err := checkNoLinks(top.dir, c.Only); err != nil {
		return fmt.Errorf("%w: put a directory in its place; or, %s", err, c.wholeRemedy("restore"))
	}
	return nil
}

// widen makes a change replace its whole volume.
func (c *Change) widen() {
	if len(c.Only) > 0 && len(c.Foreign) > 0 {
		c.notef("no other application has data in it, so it is restored as a whole")
	}
	c.Only = nil
}

func (c *Change) wholeRemedy(verb string) string {
	return fmt.Sprintf("to %s the whole volume, give %s in place of --application", verb, shellword.Line{}.Flag("--claim", c.Volume.Claim))
}

// checkNoLinks returns an error if one of some paths in dir is a symlink, or leads through one. A pod may have
// created the link, so it is not followed. But replacing the link would not restore the data behind it.
func checkNoLinks(dir string, paths []string) error {
	if err := (treetar.Tree{Dir: dir, Only: paths}).CheckParents(); err != nil {
		return err
	}
	for _, relative := range paths {
		if info, err := os.Lstat(filepath.Join(dir, relative)); err == nil && info.Mode().Type() == fs.ModeSymlink {
			return fmt.Errorf("its subPath %s is a symlink, which a restore does not follow", relative)
		}
	}
	return nil
}

// foreignEnclaves returns the paths of other applications that exist in the volume of a change.
func (c *Change) foreignEnclaves() (found []enclave) {
	for _, e := range excludedIn(c.at.path, slices.Sorted(maps.Keys(c.Foreign))) {
		found = append(found, enclave{path: e.path, description: "the data of application " + c.Foreign[e.path], isForeign: true})
	}
	return found
}

// noteScope says which part of its volume a change replaces.
func (c *Change) noteScope() {
	if len(c.Only) > 0 && c.Volume.Kind != File {
		c.notef("the restore covers only %s", strings.Join(c.Only, ", "))
	}
	var others []string
	for _, e := range c.foreignEnclaves() {
		others = append(others, fmt.Sprintf("%s (application %s)", e.path, c.Foreign[e.path]))
	}
	if len(others) > 0 {
		c.notef("what other applications write is left unchanged: %s", brief.List(others, ", "))
	}
}

// keepMissing removes the paths that the written stage does not have from a change.
func (p *Plan) keepMissing(c *Change) error {
	missing := c.staged.stage.KeepMissing()
	if len(missing) == 0 {
		return nil
	}
	if len(missing) == len(c.Only) {
		return fmt.Errorf("the backup does not have %s", strings.Join(missing, ", "))
	}
	c.Only = slices.DeleteFunc(slices.Clone(c.Only), func(path string) bool { return slices.Contains(missing, path) })
	p.session.progress.Step(MissingNote(c.Volume.Claim, missing))
	return nil
}

// MissingNote warns that a backup does not have some paths of [Target.Only].
func MissingNote(claim string, paths []string) string {
	return fmt.Sprintf("Warning: %s: not in the backup, and left unchanged: %s", claim, strings.Join(paths, ", "))
}

// stagesIn returns the stages that other changes have in the volume of c, as relative paths. The stage of a File is in
// the file's directory, which other volumes may share.
func (p *Plan) stagesIn(c *Change) (paths []string) {
	for _, other := range p.Changes {
		if other == c || other.staged == nil || other.staged.stage == nil {
			continue
		}
		if relative, isInside := fspath.Rel(other.at.path, c.at.path); isInside {
			paths = append(paths, filepath.Join(relative, other.staged.stage.Name()))
		}
	}
	return paths
}

// Excludes reports whether no pod of a claim runs while the plan is applied. It is false for a path of the host.
func (p *Plan) Excludes(name string) bool {
	return !filepath.IsAbs(name) && slices.ContainsFunc(p.Changes, func(c *Change) bool {
		return c.writes() && !c.isPartial() && slices.Contains(c.claims(), name)
	})
}

// Affects reports whether a pod that mounts a subPath of a claim, or of a path of the host, sees data that the plan
// replaces. subPath may be "".
func (p *Plan) Affects(name, subPath string) bool {
	return slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.writes() && p.affects(c, name, subPath) })
}

func (p *Plan) affects(c *Change, name, subPath string) bool {
	mounts := p.session.mounts()
	var top string
	switch {
	case filepath.IsAbs(name):
		top = mounts.Resolve(p.session.confine(name))
	case !slices.Contains(c.claims(), name):
		return false
	case !c.isPartial():
		return true // Apply excludes all pods of the claim.
	case name == c.Volume.Claim:
		top = c.at.path
	default:
		top = c.neighbors[slices.IndexFunc(c.neighbors, func(n neighbor) bool { return n.claim == name })].dir
	}

	// The change may replace a symlink in the subPath, or what that link leads to.
	path := filepath.Join(top, subPath)
	return slices.ContainsFunc([]string{path, mounts.Resolve(path)}, func(path string) bool { return c.overlaps(path) && !c.isInEnclave(path) })
}
