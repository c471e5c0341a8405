package claimdata

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// HostDirectory returns a directory of the host as a volume, so that it gets the checks of a claim's
// directory. Its path takes the place of a claim's name.
func HostDirectory(path string) *Volume { return &Volume{Claim: path, Kind: Path, Path: path} }

// Describe returns how messages name a claim or a [HostDirectory].
func Describe(name string) string { return label(name, false) }

// Label returns how messages name a volume.
func (v *Volume) Label() string { return label(v.Claim, v.Kind == File) }

func label(name string, isFile bool) string {
	switch {
	case isFile:
		return "file " + name
	case filepath.IsAbs(name):
		return "directory " + name
	default:
		return "claim " + name
	}
}

// ErrReplaced is returned, along with the snapshot, for a volume that was replaced or deleted while it
// was read. The snapshot may lack any of its files.
var ErrReplaced = errors.New("its data was replaced or deleted while it was read")

// StoreLive stores a surveyed volume while its pods run, so its files may be of different instants.
// parent is its last snapshot, or "".
func (s *Session) StoreLive(ctx context.Context, v *Volume, parent string, repository Repository) (Stored, error) {
	return whileResponding(ctx, s, []*Volume{v}, func(ctx context.Context, s *Session, volumes []*Volume) (Stored, error) {
		return s.storeLive(ctx, volumes[0], parent, repository)
	})
}

func (s *Session) storeLive(ctx context.Context, v *Volume, parent string, repository Repository) (Stored, error) {
	at, err := s.locate(ctx, v)
	if err != nil {
		return Stored{}, err
	}
	before, err := os.Stat(at.path)
	if err != nil {
		return Stored{}, err
	}

	s.progress.Detail(v.Claim + ": uploading without a freeze")
	stored := Stored{Time: time.Now()}
	u := Upload{Volume: v, Pass: Live, Parent: parent}
	if v.Kind == Block {
		stored.Snapshot, err = s.uploadDevice(ctx, repository, at.path, u)
	} else {
		stored.Snapshot, err = s.uploadFiles(ctx, repository, at, u)
	}
	if err != nil {
		return Stored{}, err
	}

	after, err := os.Stat(at.path)
	if err != nil || !os.SameFile(before, after) || s.checkData(ctx, v) != nil {
		return stored, ErrReplaced
	}
	return stored, nil
}

func (s *Session) uploadDevice(ctx context.Context, repository Repository, path string, u Upload) (snapshot string, _ error) {
	device, size, err := openDevice(path, os.O_RDONLY)
	if err != nil {
		return "", err
	}
	defer device.Close()
	if _, err := device.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	u.Volume.Bytes = size
	u.Volume.Usage = Usage{Space: size, Files: 1}
	u.Device = device
	u.Progress = s.advance
	s.progress.Begin(u.Volume.Claim, size)
	return repository.Upload(ctx, u)
}

func (s *Session) uploadFiles(ctx context.Context, repository Repository, at place, u Upload) (snapshot string, _ error) {
	v := u.Volume
	m := &member{Volume: v, at: at}
	err := s.withTree(ctx, m, func(tree treetar.Tree) error {
		top, err := treetar.ReadAttributes(tree.Dir)
		if err != nil {
			return err
		}
		v.Top = &top
		u.Empty, err = treetar.IsEmpty(tree)
		if err != nil || !isDevice(at.path) {
			return err
		}
		// Survey sets no size for a device.
		survey, err := treetar.Measure(ctx, tree)
		v.Bytes = survey.Bytes
		v.Usage = survey.Usage
		return err
	})
	if err != nil {
		return "", err
	}
	return s.uploadDirectory(ctx, repository, m, u)
}
