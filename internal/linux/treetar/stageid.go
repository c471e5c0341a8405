package treetar

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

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

// marker returns the name of the file that identifies the stage.
func (id StageID) marker() string { return "id-" + string(id) }

// spareName returns the name that the stage has if StageName is taken. It does not reveal the ID.
func (id StageID) spareName() string {
	return fmt.Sprintf("%s-%.8x", StageName, sha256.Sum256([]byte(id)))
}

// Find returns the name of the stage in dir, or "" if dir does not have the stage.
func (id StageID) Find(dir string) string {
	for _, name := range []string{StageName, id.spareName()} {
		stage := filepath.Join(dir, name)
		if isDir(stage) && isPresent(filepath.Join(stage, id.marker())) {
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
