package treetar

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// StageName is the name of a stage, unless the old or the new content of its tree has that name.
const StageName = ".holdfast-import"

// A StageID identifies a stage. A pod can create any name in its volume, so a directory counts as a stage only
// if it contains a file that is named after a random ID. The caller stores the ID outside the tree before it
// calls [NewStage], and until the stage is gone.
type StageID string

// NewStageID returns an ID that cannot be guessed.
func NewStageID() StageID { return StageID(rand.Text()) }

// marker returns the name of the file that identifies the stage of a whole tree.
func (id StageID) marker() string { return "id-" + string(id) }

// partMarker takes the place of marker for a tree with [Tree.Only]. Once the stage is committed, the file has those
// paths, each followed by a zero byte. Its name differs so that no release completes the stage without reading them.
func (id StageID) partMarker() string { return "only-" + string(id) }

// Only returns the [Tree.Only] of the committed stage in dir.
func (id StageID) Only(dir string) ([]string, error) {
	name := filepath.Join(dir, id.Find(dir), id.partMarker())
	file, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, foreignLimit))
	if err != nil {
		return nil, err
	}

	list, isComplete := strings.CutSuffix(string(data), "\x00")
	paths := strings.Split(list, "\x00")
	if !isComplete || slices.ContainsFunc(paths, func(path string) bool { return path == "." || !fs.ValidPath(path) }) {
		return nil, fmt.Errorf("%s is damaged: move the files in its directory back into place, and remove that directory", name)
	}
	return paths, nil
}

// spareName returns the name that the stage has if StageName is taken. It does not reveal the ID.
func (id StageID) spareName() string {
	return fmt.Sprintf("%s-%.8x", StageName, sha256.Sum256([]byte(id)))
}

// Find returns the name of the stage in dir, or "" if dir does not have the stage.
func (id StageID) Find(dir string) string {
	for _, name := range []string{StageName, id.spareName()} {
		stage := filepath.Join(dir, name)
		if isDir(stage) && (isPresent(filepath.Join(stage, id.marker())) || isPresent(filepath.Join(stage, id.partMarker()))) {
			return name
		}
	}
	return ""
}

// IsCommitted reports whether dir has the stage, and its replacement is committed and not complete. The content
// of dir may then be a mixture of the old and the new.
func (id StageID) IsCommitted(dir string) bool {
	name := id.Find(dir)
	return name != "" && isDir(filepath.Join(dir, name, oldDir))
}

// Space returns the bytes that Recover frees in dir by discarding the stage, if it was never committed.
func (id StageID) Space(ctx context.Context, dir string) (int64, error) {
	name := id.Find(dir)
	if name == "" || id.IsCommitted(dir) {
		return 0, nil
	}
	survey, err := Measure(ctx, Tree{Dir: filepath.Join(dir, name)})
	return survey.Space, err
}

// RemoveEmpty removes the empty directory that a crash leaves in dir just before the stage gets its marker, or
// just after the stage has lost it.
func (id StageID) RemoveEmpty(dir string) {
	for _, name := range []string{StageName, id.spareName()} {
		_ = unix.Rmdir(filepath.Join(dir, name)) // It fails for anything else.
	}
}

// ResemblesStage reports whether dir has a directory with the names of a stage. That proves nothing, and is
// only a reason for a warning.
func ResemblesStage(dir string) bool {
	stage := filepath.Join(dir, StageName)
	return isDir(stage) && slices.ContainsFunc([]string{newDir, oldDir, incomingDir}, func(name string) bool {
		return isPresent(filepath.Join(stage, name))
	})
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

func isPresent(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
