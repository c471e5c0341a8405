package treetar

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A part is the value of [Tree.Only]. For the part "apps/wiki", a path of the tree is one of these:
//
//	apps/wiki, apps/wiki/db   covered: it is read and replaced
//	., apps                   a parent: it is entered if it is a directory, and is never replaced
//	apps/blog, readme         outside: it is not even listed
//
// The empty part covers everything.
type part []string

// covers reports whether a path is one of the part's paths, or is below one.
func (p part) covers(name string) bool {
	return len(p) == 0 || slices.ContainsFunc(p, func(top string) bool { return name == top || strings.HasPrefix(name, top+"/") })
}

// namesIn returns the names in a parent that are covered, or are parents too.
func (p part) namesIn(parent string) (names []string) {
	prefix := strings.TrimPrefix(parent+"/", "./")
	for _, top := range p {
		rest, isBelow := strings.CutPrefix(top, prefix)
		if name, _, _ := strings.Cut(rest, "/"); isBelow && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// isParent reports whether a path leads to the part, and is not covered.
func (p part) isParent(name string) bool { return !p.covers(name) && len(p.namesIn(name)) > 0 }

// CheckParents returns an error unless each parent of the paths in [Tree.Only] is a directory, or is missing.
func (t Tree) CheckParents() error {
	for _, top := range t.Only {
		parent := "."
		for name := range strings.SplitSeq(path.Dir(top), "/") {
			parent = path.Join(parent, name)
			info, err := os.Lstat(t.Dir + "/" + parent)
			if errors.Is(err, fs.ErrNotExist) {
				break
			}
			if err != nil {
				return err
			}
			if !info.IsDir() {
				return fmt.Errorf("%s is a file or symlink, where a directory must lead to %s", filepath.Join(shownPath(t.Dir), parent), top)
			}
		}
	}
	return nil
}

// KeepMissing removes the paths that the new content does not have from the [Tree.Only] of a stage, so that Commit
// leaves them unchanged. It returns those paths. If all are missing, it removes none, and the caller discards the stage.
func (s *Stage) KeepMissing() (missing []string) {
	var found part
	for _, top := range s.only {
		isReachable := Tree{Dir: s.Dir(), Only: []string{top}}.CheckParents() == nil
		if isReachable && exists(s.root, s.inStage(newDir, top)) {
			found = append(found, top)
		} else {
			missing = append(missing, top)
		}
	}
	if len(found) > 0 {
		s.only = found
	}
	return missing
}

// ensureParent creates a missing parent with the attributes of the directory like. The parent appears with those
// attributes or not at all, because Recover would leave it unchanged.
func (m mover) ensureParent(name, like string) error {
	if m.isDir(name) {
		return nil
	}
	attributes, err := attributesAt(m.root, like)
	if err != nil {
		return err
	}
	draft := m.inStage(parentDir)
	if err := m.ensureDir(draft); err != nil {
		return err
	}
	if err := setAttributesAt(m.root, draft, attributes); err != nil {
		return err
	}
	if exists(m.root, name) {
		if err := m.setAside(name); err != nil {
			return err
		}
	}
	return m.root.Rename(draft, name)
}
