package treetar

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// The content of a directory is replaced from a stage: a subdirectory in which the new content is
// prepared. The directory itself cannot be swapped, because it may be a mount point, a subvolume or
// the top of a quota. The names in the stage record the progress:
//
//	new             the new content is being written; the old is untouched
//	new, old        the old content is being moved to old
//	incoming, old   the new content is being moved into place
//
// Creating old commits the replacement. Recover completes a stage that has old, and discards a
// stage that does not.
const (
	stageDir    = ".holdfast-import"
	newDir      = stageDir + "/new"
	oldDir      = stageDir + "/old"
	incomingDir = stageDir + "/incoming"
	// foreignFile has the foreign paths of the tree, as JSON; see [Tree.Foreign].
	foreignFile = stageDir + "/foreign.json"
	// foreignLimit bounds that file, which a pod could have written.
	foreignLimit = 1 << 20

	lostAndFound = "lost+found" // every ext4 has one
)

// TrashName is the name of a directory with replaced data. Like a stage, it is not part of the tree that it is in.
const TrashName = ".holdfast-trash"

// ErrBusy is returned for a tree whose content another process is replacing.
var ErrBusy = errors.New("another import or restore of it is in progress")

// IsEmpty reports whether a tree contains no data. What a filesystem or an abandoned stage put
// there does not count, nor do the directories that lead to its foreign paths.
func IsEmpty(tree Tree) (bool, error) {
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return false, err
	}
	defer root.Close() //nolint:errcheck // nothing is written
	if exists(root, oldDir) {
		return false, nil
	}
	return mover{root, tree.Foreign}.isEmpty(".")
}

// A Stage contains the new content of a tree. The caller must call either Commit or Discard.
type Stage struct {
	mover
	dir  string
	lock filelock.Lock
}

// NewStage creates an empty stage in a tree that no pod uses. The caller has called Recover.
func NewStage(tree Tree) (*Stage, error) {
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return nil, err
	}
	s := &Stage{mover: mover{root, tree.Foreign}, dir: tree.Dir}
	// The attributes are read first, because the stage changes the time of the directory.
	attributes, err := attributesAt(root, ".")
	if err == nil {
		err = root.Mkdir(stageDir, 0o700)
	}
	if errors.Is(err, fs.ErrExist) {
		err = ErrBusy
	}

	if err == nil {
		err = s.acquire()
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}

	err = root.Mkdir(newDir, 0o700)
	if err == nil {
		err = setAttributesAt(root, newDir, attributes)
	}
	if err != nil {
		return nil, errors.Join(err, s.Discard())
	}
	return s, nil
}

// acquire locks the stage directory. The error is ErrBusy if another process has locked it.
func (s *Stage) acquire() error {
	dir, err := s.root.OpenFile(stageDir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	s.lock, err = filelock.Take(dir)
	if errors.Is(err, filelock.ErrLocked) {
		return ErrBusy
	}
	return err
}

// Dir returns the directory for the new content.
func (s *Stage) Dir() string { return filepath.Join(s.dir, newDir) }

// Collides reports whether the new content has data at a foreign path, which Commit would drop.
func (s *Stage) Collides(foreign string) (bool, error) {
	info, err := s.root.Lstat(path.Join(newDir, foreign))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		return false, nil
	case err != nil:
		return false, err
	case !info.IsDir():
		return true, nil
	}
	names, err := mover{root: s.root}.movableNames(path.Join(newDir, foreign), foreign)
	return len(names) > 0, err
}

// Discard removes the stage, and leaves the tree unchanged.
func (s *Stage) Discard() error {
	err := s.remove(stageDir)
	return errors.Join(err, s.close())
}

func (s *Stage) close() error {
	err := s.lock.Close()
	return errors.Join(err, s.root.Close())
}

// remove removes a directory of the stage, or the stage itself.
func (s *Stage) remove(name string) error {
	return inDir(s.root, path.Dir(name), func(parent *os.File) error {
		return filetree.Remove(node{parent, path.Base(name)}.procPath())
	})
}

// A Rescue is called with the directory that has the replaced content, and may move that directory
// elsewhere. Whatever remains in the stage afterwards is deleted.
type Rescue func(old string) error

// Commit replaces the content of the tree by that of the stage. If [IsCommitted] is true after a failure
// or an interruption, the tree may be incomplete until Recover is called.
func (s *Stage) Commit(rescue Rescue) error {
	if err := s.Check(); err != nil {
		return errors.Join(err, s.Discard())
	}
	err := s.begin()
	if err != nil && !exists(s.root, oldDir) {
		// The new content may be what has filled the disk.
		return errors.Join(err, s.Discard())
	}
	if err == nil {
		err = s.swap("", rescue)
	}
	return errors.Join(err, s.close())
}

// CommitFrom is Commit for an empty stage, with the content of dir, which it consumes. dir must be on the same
// mount. After a crash, either dir and the tree are unchanged, or Recover completes the replacement.
func (s *Stage) CommitFrom(dir string, rescue Rescue) error {
	if err := s.adopt(dir); err != nil {
		return errors.Join(err, s.Discard())
	}
	err := s.lock.Sync()
	if err == nil {
		err = s.swap(dir, rescue)
	}
	return errors.Join(err, s.close())
}

// adopt commits the stage and only then moves dir into it, because Recover deletes the content of a stage that is
// not committed. Recover moves nothing for a committed stage without new content.
func (s *Stage) adopt(dir string) error {
	if err := s.CheckFrom(dir); err != nil {
		return err
	}
	if err := s.root.Remove(newDir); err != nil {
		return err
	}
	if err := s.begin(); err != nil {
		return err
	}
	err := os.Rename(dir, s.Dir())
	if exists(s.root, newDir) {
		return nil // A file server may report an error for a rename that it has done.
	}
	return err
}

// begin durably records the decision to replace the content.
func (s *Stage) begin() error {
	data, err := json.Marshal(s.foreign)
	if err != nil {
		return err
	}
	if err := s.root.WriteFile(foreignFile, data, 0o600); err != nil {
		return err
	}
	if err := unix.Syncfs(int(s.lock.Fd())); err != nil {
		return os.NewSyscallError("syncfs", err)
	}
	if err := s.root.Mkdir(oldDir, 0o700); err != nil {
		return err
	}
	return s.lock.Sync()
}

// swap completes a stage that this process has committed, or rolls it back. Recover cannot roll back, because it
// does not know the origin of the new content.
func (s *Stage) swap(origin string, rescue Rescue) error {
	if err := s.moveOut(); err != nil && exists(s.root, newDir) {
		return errors.Join(err, s.rollBack(origin))
	}
	return s.complete(rescue)
}

// moveOut moves the old content into the stage.
func (s *Stage) moveOut() error {
	// The old content retains the owner and mode of its top directory, for an undo.
	attributes, err := attributesAt(s.root, ".")
	if err != nil {
		return err
	}
	if err := s.moveAll(".", oldDir, "."); err != nil {
		return err
	}
	if err := setAttributesAt(s.root, oldDir, attributes); err != nil {
		return err
	}
	return s.root.Rename(newDir, incomingDir)
}

// complete moves the old content out and the new content in, and removes the stage. It can be
// repeated after a crash at any point.
func (s *Stage) complete(rescue Rescue) error {
	if exists(s.root, newDir) {
		if err := s.moveOut(); err != nil {
			return err
		}
	}

	// top is the directory whose attributes the tree must get. If incoming is gone, an earlier attempt
	// has already moved the new content into place.
	top := "."
	if exists(s.root, incomingDir) {
		top = incomingDir
	}
	attributes, err := attributesAt(s.root, top)
	if err != nil {
		return err
	}
	if top == incomingDir {
		if err := s.moveAll(incomingDir, ".", "."); err != nil {
			return err
		}
		if err := setAttributesAt(s.root, ".", attributes); err != nil {
			return err
		}
	}

	if err := rescue(filepath.Join(s.dir, oldDir)); err != nil {
		return err
	}
	if err := s.removeCompleted(); err != nil {
		return err
	}
	// Removing the stage has changed the time of the directory.
	return s.root.Chtimes(".", attributes.AccessTime, attributes.ModTime)
}

// HasStage reports whether Recover has anything to do in dir.
func HasStage(dir string) bool {
	info, err := os.Lstat(filepath.Join(dir, stageDir))
	return err == nil && info.IsDir()
}

// IsCommitted reports whether dir has a replacement that is committed and not complete. Its content
// may then be a mixture of the old and the new.
func IsCommitted(dir string) bool {
	info, err := os.Lstat(filepath.Join(dir, oldDir))
	return err == nil && info.IsDir()
}

// StagedSpace returns the bytes that Recover frees by discarding a stage that was never committed.
func StagedSpace(ctx context.Context, dir string) (int64, error) {
	if !HasStage(dir) || IsCommitted(dir) {
		return 0, nil
	}
	survey, err := Measure(ctx, Tree{Dir: filepath.Join(dir, stageDir)})
	return survey.Space, err
}

// HasLegacyStage reports whether dir has a replacement that Holdfast 0.3.0 committed and did not
// complete. That release let pods start on such a tree, so its files may be much newer than the stage.
func HasLegacyStage(dir string) bool {
	_, errOld := os.Lstat(filepath.Join(dir, oldDir))
	_, errRecord := os.Lstat(filepath.Join(dir, foreignFile))
	_, errNew := os.Lstat(filepath.Join(dir, newDir))
	_, errIncoming := os.Lstat(filepath.Join(dir, incomingDir))
	hasNewContent := errNew == nil || errIncoming == nil
	return errOld == nil && hasNewContent && errors.Is(errRecord, fs.ErrNotExist)
}

// Recover completes or discards the replacement of a tree's content that a crash has interrupted.
// Afterwards the tree has all of its old content or all of its new. The error is ErrBusy if the
// replacement is still running.
func Recover(tree Tree, rescue Rescue) error {
	if !HasStage(tree.Dir) {
		return nil
	}
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return err
	}

	s := &Stage{mover: mover{root, tree.Foreign}, dir: tree.Dir}
	if err := s.acquire(); err != nil {
		return errors.Join(err, root.Close())
	}
	// A replacement that was never committed has not touched the old content.
	if info, err := root.Lstat(oldDir); err != nil || !info.IsDir() {
		return s.Discard()
	}
	s.foreign = slices.Concat(s.foreign, s.recordedForeign())
	err = s.complete(rescue)
	return errors.Join(err, s.close())
}

// recordedForeign returns the paths that begin has recorded. 0.3.0 recorded none.
func (s *Stage) recordedForeign() []string {
	file, err := s.root.OpenFile(foreignFile, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer file.Close()
	var foreign []string
	if json.NewDecoder(io.LimitReader(file, foreignLimit)).Decode(&foreign) != nil {
		return nil
	}
	return foreign
}

// A mover moves the content of a tree between its top and its stage, around the foreign paths. The
// directories that lead to those paths stay where they are, and their content is moved instead.
type mover struct {
	root    *os.Root
	foreign []string
}

// isForeign reports whether a path of the tree is never moved.
func (m mover) isForeign(name string) bool {
	return name == stageDir || name == TrashName || slices.Contains(m.foreign, name)
}

// foreignAncestorsIn returns the names of the subdirectories of dir that lead to a foreign path. dir
// is relative to the top of the tree.
func (m mover) foreignAncestorsIn(dir string) (names []string) {
	for _, foreign := range m.foreign {
		for ancestor := path.Dir(foreign); ancestor != "." && ancestor != "/"; ancestor = path.Dir(ancestor) {
			if path.Dir(ancestor) != dir || m.isForeign(ancestor) {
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

	for _, name := range m.foreignAncestorsIn(dir) {
		if err := m.moveAncestor(path.Join(from, name), path.Join(to, name), path.Join(dir, name)); err != nil {
			return err
		}
	}
	return inDir(m.root, to, (*os.File).Sync)
}

// moveAncestor is moveAll for a directory that leads to a foreign path, and that may be missing on
// either side.
func (m mover) moveAncestor(from, to, dir string) error {
	if !m.isDir(from) {
		return nil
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
	if err != nil || len(names) > 0 {
		return false, err
	}
	for _, name := range m.foreignAncestorsIn(dir) {
		child := path.Join(dir, name)
		if !m.isDir(child) {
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
	ancestors := m.foreignAncestorsIn(dir)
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
