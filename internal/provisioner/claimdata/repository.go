package claimdata

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A Repository stores snapshots of volumes incrementally. A call whose context is cancelled may belong to an
// abandoned read, and so run concurrently with anything else.
type Repository interface {
	// Has reports whether a snapshot exists.
	Has(ctx context.Context, snapshot string) bool
	// Upload stores a snapshot and returns its ID. Unless the upload is a draft, it stores none if any
	// file cannot be read, or cannot be taken from the parent: the error then matches ErrIncomplete.
	Upload(ctx context.Context, u Upload) (snapshot string, err error)
}

// ErrIncomplete is matched by the error of an upload that would have lacked some data.
var ErrIncomplete = errors.New("not all of its data could be stored")

// A Pass says what an Upload reads.
type Pass int

// The passes.
const (
	// Draft reads a volume in use. Its snapshot is not a backup. It only saves the Final pass from
	// reading the files that do not change afterwards.
	Draft Pass = iota
	// Final reads a volume as of one instant.
	Final
	// Live reads a volume in use. Its snapshot is a backup, although its files may be of different
	// instants.
	Live
)

// An Upload is the data for one snapshot.
type Upload struct {
	Volume *Volume
	Pass   Pass
	// Parent is an earlier snapshot. A file is not read if Parent has it with the same path, size, inode
	// number, mtime and ctime. Without a Parent, all files are read.
	Parent string
	// Empty indicates that the volume has no files, or is an empty file.
	Empty bool

	// Mount is a mount of the files that is attached nowhere. It is nil for a raw device. A pod may replace
	// any file meanwhile, so the reader must follow no link and open no device.
	Mount *os.File
	// Omit lists paths, relative to Mount, that are not the volume's data. A directory among them is stored
	// empty, and one in Internal not at all.
	Omit     []string
	Internal []string
	// Only, if set, is the only name in Mount that is stored.
	Only string
	// Device is the content of a raw device.
	Device *os.File

	// Progress is called with each amount of content that has been processed.
	Progress func(bytes int64)
}

// detachedView returns a mount of dir, without the mounts inside it, that is attached nowhere.
func detachedView(dir string) (*os.File, error) {
	fd, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, &os.PathError{Op: "open_tree", Path: dir, Err: err}
	}
	return os.NewFile(uintptr(fd), dir), nil
}

// uploadDirectory uploads the files of a volume without a view.
func (s *Session) uploadDirectory(ctx context.Context, repository Repository, m *member, u Upload) (snapshot string, _ error) {
	path := m.source()
	u.Only = m.at.file
	filesystem, err := openPinned(ctx, u.Volume, path, false)
	if err != nil {
		return "", err
	}
	defer filesystem.close()
	if filesystem.mount != nil {
		u.Mount = filesystem.mount
	} else {
		u.Mount, err = detachedView(filesystem.pinned())
		if err != nil {
			return "", err
		}
		defer u.Mount.Close()
	}

	mounts, err := s.mountsIn(filepath.Join(path, u.Only))
	if err != nil {
		return "", err
	}
	// The view shows the files that a mount hides, which no pod sees.
	u.Omit = slices.Concat(enclavePaths(mounts), u.Volume.omittedPaths)
	u.Internal = s.internalPaths(filesystem.dir)
	for _, name := range []string{treetar.StageName, treetar.TrashName} {
		// A restore may create it during the upload. If a pod does, the next backup has it.
		if !exists(filepath.Join(filesystem.dir, name)) {
			u.Internal = append(u.Internal, name)
		}
	}
	u.Progress = s.advance
	s.progress.Begin(u.Volume.Claim, u.Volume.Bytes)
	return repository.Upload(ctx, u)
}
