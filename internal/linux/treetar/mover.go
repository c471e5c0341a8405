package treetar

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// A mover moves the content of a tree between its top and its stage, around the foreign paths. The
// ancestors, which lead to those paths or to [Tree.Only], stay where they are, and their content is moved instead.
type mover struct {
	root    *os.Root
	foreign []string
	only    part
	// stage is the name of the stage, or "" if nothing is moved.
	stage string
}

func newMover(root *os.Root, tree Tree, stage string) mover {
	return mover{root: root, foreign: slices.Concat(tree.Foreign, tree.Internal), only: tree.Only, stage: stage}
}

// inStage returns the path of a file in the stage, relative to the top of the tree.
func (m mover) inStage(names ...string) string { return path.Join(m.stage, path.Join(names...)) }

// isForeign reports whether a path of the tree is never moved.
func (m mover) isForeign(name string) bool {
	return name == m.stage || slices.Contains(m.foreign, name)
}

// ancestorsIn returns the names of the ancestors in dir, which is relative to the top of the tree.
func (m mover) ancestorsIn(dir string) (names []string) {
	for _, name := range m.only.namesIn(dir) {
		if child := path.Join(dir, name); m.only.isParent(child) && !m.isForeign(child) {
			names = append(names, name)
		}
	}
	for _, foreign := range m.foreign {
		for ancestor := path.Dir(foreign); ancestor != "." && ancestor != "/"; ancestor = path.Dir(ancestor) {
			if path.Dir(ancestor) != dir || m.isForeign(ancestor) || !m.only.covers(ancestor) {
				continue
			}
			if name := path.Base(ancestor); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// moveAll durably moves the content of one directory to another. dir is the path that this content has
// when it is in place in the tree, and is what the foreign paths are compared with. For example, from
// may be "a/b" in the stage's directory incoming, and then both to and dir are "a/b".
func (m mover) moveAll(from, to, dir string) error {
	for {
		names, err := m.movableNames(from, dir)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			break
		}
		for _, name := range names {
			if path.Join(to, name) == lostAndFound {
				// The new content brings its own lost+found. If the old one is not empty, it is set aside.
				_ = m.root.Remove(lostAndFound)
			}
			if err := m.move(path.Join(from, name), path.Join(to, name), path.Join(dir, name)); err != nil {
				return err
			}
		}
	}

	for _, name := range m.ancestorsIn(dir) {
		if err := m.moveAncestor(path.Join(from, name), path.Join(to, name), path.Join(dir, name)); err != nil {
			return err
		}
	}
	return inDir(m.root, to, (*os.File).Sync)
}

// moveAncestor is moveAll for an ancestor, which may be missing on either side.
func (m mover) moveAncestor(from, to, dir string) error {
	if !m.isDir(from) {
		return nil
	}
	if m.only.isParent(dir) {
		if err := m.ensureParent(to, from); err != nil {
			return err
		}
		return m.moveAll(from, to, dir)
	}

	attributes, err := attributesAt(m.root, from)
	if err != nil {
		return err
	}
	if err := m.ensureDir(to); err != nil {
		return err
	}
	if err := m.moveAll(from, to, dir); err != nil {
		return err
	}
	return setAttributesAt(m.root, to, attributes)
}

func (m mover) isDir(name string) bool {
	info, err := m.root.Lstat(name)
	return err == nil && info.IsDir()
}

// isEmpty reports whether a directory of the tree contains no data.
func (m mover) isEmpty(dir string) (bool, error) {
	names, err := m.movableNames(dir, dir)
	if err != nil || (len(names) > 0 && m.only.covers(dir)) {
		return false, err
	}
	// Here names are paths of the part. The kubelet creates those, as empty directories or files.
	for _, name := range append(names, m.ancestorsIn(dir)...) {
		child := path.Join(dir, name)
		info, err := m.root.Lstat(child)
		if err != nil || !info.IsDir() {
			if err == nil && m.only.covers(child) && info.Size() > 0 {
				return false, nil
			}
			continue
		}
		if empty, err := m.isEmpty(child); err != nil || !empty {
			return false, err
		}
	}
	return true, nil
}

// movableNames returns a batch of the names that can be moved out of the directory at. dir is the path
// of that content in the tree, as for moveAll. The result is empty only if no such name is left.
func (m mover) movableNames(at, dir string) (names []string, _ error) {
	ancestors := m.ancestorsIn(dir)
	stays := func(name string) bool {
		switch {
		case m.isForeign(path.Join(dir, name)):
			return true
		case slices.Contains(ancestors, name):
			return m.isDir(path.Join(at, name))
		case at != ".":
			return false
		default:
			return m.isEmptyLostAndFound(name)
		}
	}
	if !m.only.covers(dir) {
		return slices.DeleteFunc(m.only.namesIn(dir), func(name string) bool {
			return !m.only.covers(path.Join(dir, name)) || !exists(m.root, path.Join(at, name)) || stays(name)
		}), nil
	}

	err := inDir(m.root, at, func(f *os.File) error {
		for len(names) == 0 {
			batch, err := f.Readdirnames(dirBatch)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			names = slices.DeleteFunc(batch, stays)
		}
		return nil
	})
	return names, err
}

func (m mover) isEmptyLostAndFound(name string) bool {
	if name != lostAndFound || !m.isDir(name) {
		return false
	}
	names, err := m.movableNames(name, name)
	return err == nil && len(names) == 0
}

func attributesAt(root *os.Root, dir string) (h *tar.Header, err error) {
	err = inDir(root, dir, func(f *os.File) error {
		h, err = attributesOf(f)
		return err
	})
	return h, err
}

func setAttributesAt(root *os.Root, dir string, h *tar.Header) error {
	return inDir(root, dir, func(f *os.File) error {
		n := node{f, "."}
		if err := n.removeACLs(); err != nil {
			return err
		}
		return n.setAttributes(h)
	})
}

func exists(root *os.Root, name string) bool {
	_, err := root.Lstat(name)
	return err == nil
}

func inDir(root *os.Root, dir string, use func(*os.File) error) error {
	f, err := root.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return use(f)
}
