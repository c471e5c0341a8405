package treetar

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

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
// stage that does not. These names mean nothing in a directory that its [StageID] does not identify.
const (
	newDir      = "new"
	oldDir      = "old"
	incomingDir = "incoming"
	// parentDir is where [mover.ensureParent] prepares a directory.
	parentDir = "parent"
	// foreignFile has the foreign paths of the tree, as JSON; see [Tree.Foreign].
	foreignFile = "foreign.json"
	// foreignLimit bounds that file.
	foreignLimit = 1 << 20

	lostAndFound = "lost+found" // every ext4 has one
)

// TrashName is the name of a directory with replaced data. Like a stage, it is an ordinary part of a tree unless
// the caller knows otherwise; see [Tree.Internal].
const TrashName = ".holdfast-trash"

// ErrBusy is returned for a tree whose content another process is replacing.
var ErrBusy = errors.New("another import or restore of it is in progress")

// IsEmpty reports whether a tree contains no data. What a filesystem put there does not count, nor do
// its foreign and internal paths, or the directories that lead to them. Nor does a path of [Tree.Only] that is an
// empty file or directory.
func IsEmpty(tree Tree) (bool, error) {
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return false, err
	}
	defer root.Close() //nolint:errcheck // nothing is written
	return newMover(root, tree, "").isEmpty(".")
}

// A Stage contains the new content of a tree. The caller must call either Commit or Discard.
type Stage struct {
	mover
	id   StageID
	dir  string
	lock filelock.Lock
}

// NewStage creates an empty stage in a tree that no pod uses. The caller has called Recover for earlier stages.
func NewStage(tree Tree, id StageID) (*Stage, error) {
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return nil, err
	}
	s := &Stage{mover: newMover(root, tree, StageName), id: id, dir: tree.Dir}
	if exists(root, StageName) {
		s.stage = id.spareName()
	}
	// The attributes are read first, because the stage changes the time of the directory.
	attributes, err := attributesAt(root, ".")
	if err == nil {
		err = root.Mkdir(s.stage, 0o700)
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

	marker := id.marker()
	if len(s.only) > 0 {
		marker = id.partMarker()
	}
	err = root.WriteFile(s.inStage(marker), nil, 0o600)
	if err == nil {
		err = root.Mkdir(s.inStage(newDir), 0o700)
	}
	if err == nil {
		err = setAttributesAt(root, s.inStage(newDir), attributes)
	}
	if err != nil {
		return nil, errors.Join(err, s.Discard())
	}
	return s, nil
}

// Keep adds foreign paths, for what has appeared in the tree since NewStage.
func (s *Stage) Keep(paths []string) { s.foreign = append(s.foreign, paths...) }

// acquire locks the stage directory. The error is ErrBusy if another process has locked it.
func (s *Stage) acquire() error {
	dir, err := s.root.OpenFile(s.stage, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	s.lock, err = filelock.Take(dir)
	if errors.Is(err, filelock.ErrLocked) {
		return ErrBusy
	}
	return err
}

// Name returns the name of the stage in its tree.
func (s *Stage) Name() string { return s.stage }

// Dir returns the directory for the new content.
func (s *Stage) Dir() string { return filepath.Join(s.dir, s.stage, newDir) }

// Collides reports whether the new content has data at a foreign path, which Commit would drop.
func (s *Stage) Collides(foreign string) (bool, error) {
	info, err := s.root.Lstat(s.inStage(newDir, foreign))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		return false, nil
	case err != nil:
		return false, err
	case !info.IsDir():
		return true, nil
	}
	names, err := mover{root: s.root}.movableNames(s.inStage(newDir, foreign), foreign)
	return len(names) > 0, err
}

// Discard removes the stage, and leaves the tree unchanged.
func (s *Stage) Discard() error {
	err := s.removeStage()
	return errors.Join(err, s.close())
}

func (s *Stage) close() error {
	err := s.lock.Close()
	return errors.Join(err, s.root.Close())
}

// removeStage removes the marker last, so that Recover finds whatever a crash leaves of the stage.
func (s *Stage) removeStage() error {
	for _, name := range []string{incomingDir, oldDir, newDir, parentDir, foreignFile} {
		if err := s.remove(s.inStage(name)); err != nil {
			return err
		}
	}
	return s.remove(s.stage)
}

// remove removes a file or directory of the stage, or the stage itself.
func (s *Stage) remove(name string) error {
	return inDir(s.root, path.Dir(name), func(parent *os.File) error {
		return filetree.Remove(node{parent, path.Base(name)}.procPath())
	})
}

// A Rescue is called with the directory that has the replaced content, and may move that directory
// elsewhere. Whatever remains in the stage afterwards is deleted.
type Rescue func(old string) error

// Commit replaces the content of the tree by that of the stage. If [StageID.IsCommitted] is true after a failure
// or an interruption, the tree may be incomplete until Recover is called.
func (s *Stage) Commit(rescue Rescue) error {
	if err := s.prepare(s.Dir()); err != nil {
		return errors.Join(err, s.Discard())
	}
	err := s.begin()
	if err != nil && !exists(s.root, s.inStage(oldDir)) {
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
	if err := s.prepare(dir); err != nil {
		return err
	}
	if err := s.root.Remove(s.inStage(newDir)); err != nil {
		return err
	}
	if err := s.begin(); err != nil {
		return err
	}
	err := os.Rename(dir, s.Dir())
	if exists(s.root, s.inStage(newDir)) {
		return nil // A file server may report an error for a rename that it has done.
	}
	return err
}

// prepare checks that the new content in dir can be moved into place, and frees the stage's name if that
// content needs it.
func (s *Stage) prepare(dir string) error {
	if err := s.CheckFrom(dir); err != nil || !Occupies(dir, s.stage) {
		return err
	}
	if err := s.root.Rename(s.stage, s.id.spareName()); err != nil {
		return err
	}
	s.stage = s.id.spareName()
	return nil
}

// begin durably records the decision to replace the content.
func (s *Stage) begin() error {
	data, err := json.Marshal(s.foreign)
	if err != nil {
		return err
	}
	if err := s.root.WriteFile(s.inStage(foreignFile), data, 0o600); err != nil {
		return err
	}
	if len(s.only) > 0 {
		if err := s.root.WriteFile(s.inStage(s.id.partMarker()), []byte(strings.Join(s.only, "\x00")+"\x00"), 0o600); err != nil {
			return err
		}
	}
	if err := unix.Syncfs(int(s.lock.Fd())); err != nil {
		return os.NewSyscallError("syncfs", err)
	}
	if err := s.root.Mkdir(s.inStage(oldDir), 0o700); err != nil {
		return err
	}
	return s.lock.Sync()
}

// swap completes a stage that this process has committed, or rolls it back. Recover cannot roll back, because it
// does not know the origin of the new content.
func (s *Stage) swap(origin string, rescue Rescue) error {
	if err := s.moveOut(); err != nil && exists(s.root, s.inStage(newDir)) {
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
	if err := s.moveAll(".", s.inStage(oldDir), "."); err != nil {
		return err
	}
	if err := setAttributesAt(s.root, s.inStage(oldDir), attributes); err != nil {
		return err
	}
	return s.root.Rename(s.inStage(newDir), s.inStage(incomingDir))
}

// moveIn moves the new content into place.
func (s *Stage) moveIn() error {
	// If the tree's trash has a name that the new content has too, the new content gets another name.
	if namesake := s.inStage(incomingDir, TrashName); s.isForeign(TrashName) && s.only.covers(TrashName) && exists(s.root, namesake) {
		if err := s.root.Rename(namesake, ConflictName()); err != nil {
			return err
		}
	}
	return s.moveAll(s.inStage(incomingDir), ".", ".")
}

// complete moves the old content out and the new content in, and removes the stage. It can be
// repeated after a crash at any point.
func (s *Stage) complete(rescue Rescue) error {
	if exists(s.root, s.inStage(newDir)) {
		if err := s.moveOut(); err != nil {
			return err
		}
	}

	// top is the directory whose attributes the tree must get. If incoming is gone, an earlier attempt
	// has already moved the new content into place.
	top, incoming := ".", s.inStage(incomingDir)
	if exists(s.root, incoming) {
		top = incoming
	}
	attributes, err := attributesAt(s.root, top)
	if err != nil {
		return err
	}
	if top == incoming {
		if err := s.moveIn(); err != nil {
			return err
		}
	}
	if top == incoming && s.only.covers(".") {
		if err := setAttributesAt(s.root, ".", attributes); err != nil {
			return err
		}
	}

	if err := rescue(filepath.Join(s.dir, s.stage, oldDir)); err != nil {
		return err
	}
	if err := s.removeCompleted(); err != nil || !s.only.covers(".") {
		return err
	}
	// Removing the stage has changed the time of the directory.
	return s.root.Chtimes(".", attributes.AccessTime, attributes.ModTime)
}

// Recover completes or discards the replacement of a tree's content that a crash has interrupted, if the tree
// has the stage with that ID. Afterwards the tree has all of its old content or all of its new. The error is
// ErrBusy if the replacement is still running. The stage has its own record of [Tree.Only].
func Recover(tree Tree, id StageID, rescue Rescue) error {
	name := id.Find(tree.Dir)
	if name == "" {
		return nil
	}
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return err
	}

	s := &Stage{mover: newMover(root, tree, name), id: id, dir: tree.Dir}
	if err := s.acquire(); err != nil {
		return errors.Join(err, root.Close())
	}
	// A replacement that was never committed has not touched the old content.
	if !s.isDir(s.inStage(oldDir)) {
		return s.Discard()
	}
	s.Keep(s.recordedForeign())
	if s.only, err = id.Only(tree.Dir); err == nil {
		err = s.complete(rescue)
	}
	return errors.Join(err, s.close())
}

// recordedForeign returns the paths that begin has recorded.
func (s *Stage) recordedForeign() []string {
	file, err := s.root.OpenFile(s.inStage(foreignFile), os.O_RDONLY|unix.O_NONBLOCK, 0)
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
