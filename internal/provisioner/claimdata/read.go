package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// ErrNoData is matched by the error for a volume that has nothing which a backup could contain.
var ErrNoData = errors.New("it has no data of its own")

// Check returns an error unless the data of a volume is there, and is the claim's own.
func (s *Session) Check(ctx context.Context, v *Volume) error {
	_, err := whileResponding(ctx, s, []*Volume{v}, func(ctx context.Context, s *Session, volumes []*Volume) (struct{}, error) {
		return struct{}{}, s.checkData(ctx, volumes[0])
	})
	return err
}

func (s *Session) checkData(ctx context.Context, v *Volume) error {
	if _, err := s.locate(ctx, v); err != nil {
		return err
	}
	return s.checkWritten(v)
}

// Survey checks that a volume can be read, and sets its size and record. It returns what is inside
// the volume and will not be read.
func (s *Session) Survey(ctx context.Context, v *Volume) ([]Omission, error) {
	return whileResponding(ctx, s, []*Volume{v}, func(ctx context.Context, s *Session, volumes []*Volume) ([]Omission, error) {
		return s.survey(ctx, volumes[0])
	})
}

func (s *Session) survey(ctx context.Context, v *Volume) ([]Omission, error) {
	at, err := s.locate(ctx, v)
	if err != nil {
		return nil, err
	}
	if err := s.checkWritten(v); err != nil {
		return nil, err
	}
	if isDevice(at.path) && !v.isHostPath() {
		return nil, s.surveyDevice(ctx, v, at)
	}
	if info, err := os.Stat(at.path); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%w: %s is not a directory", ErrNoData, v.Path)
	}

	enclaves := s.enclaves(at.data(), s.backups)
	if len(enclaves) > 0 && enclaves[0].path == "." {
		return nil, fmt.Errorf("%w: %s is %s", ErrNoData, v.Path, enclaves[0].description)
	}
	if err := s.checkWriters(v, at); err != nil {
		return nil, err
	}
	if err := s.recoverTree(v, filesystem{dir: at.path}); err != nil {
		return nil, err
	}

	if found := s.lookalikeIn(filesystem{dir: at.path}); found != "" && v.Kind != File {
		s.progress.Step(fmt.Sprintf("Warning: %s: %s; %s", v.Claim, found.cause(), found.remedy()))
	}

	tree := s.dataTree(at.path, append(enclavePaths(enclaves), v.excludedPaths...)...)
	tree.Only = at.only()
	survey, err := treetar.Measure(ctx, tree)
	if err := cmp.Or(err, survey.TooDeep); err != nil {
		return nil, err
	}
	v.Bytes = survey.Bytes
	v.Usage = survey.Usage
	v.Length = survey.Length
	v.SharesFiles = survey.SharesFiles
	v.hasSubvolumes = survey.Subvolumes
	v.omittedPaths = tree.Foreign
	v.Mount, v.Filesystem, err = s.Disks.DiskOf(s.diskDir(v, at))
	if err != nil {
		return nil, err
	}

	switch v.Kind {
	case Directory:
		v.Record = &at.record
	case Path, File:
		if v.Kind == Path { // An editor gives a file a new inode, which is no new volume.
			v.Created = dirpool.BirthTime(at.path)
		}
		top, err := treetar.ReadAttributes(at.path)
		if err != nil {
			return nil, err
		}
		v.Top = &top
		// A full disk must not prevent a backup to another disk. The next mount or backup tries again.
		_ = s.Disks.Accept(s.confine(v.Path))
	default:
	}

	for _, mount := range survey.Mounts {
		enclaves = append(enclaves, mountAt(mount))
	}

	var omitted []Omission
	for _, e := range outermost(enclaves) {
		path := filepath.Join(at.path, e.path)
		if _, err := os.Lstat(path); err == nil && !isTempFile(e) {
			omitted = append(omitted, Omission{Claim: v.Claim, Path: path, Reason: "it is " + e.description, IsMount: e.isMount})
			if !slices.Contains(v.Uncovered, e.path) {
				v.Uncovered = append(v.Uncovered, e.path)
			}
		}
	}
	return omitted, nil
}

// surveyDevice checks that the files on a device, if it has any, can be read.
func (s *Session) surveyDevice(ctx context.Context, v *Volume, at place) error {
	if err := s.recoverDevice(ctx, v, at.path); err != nil || v.Kind == Block {
		return err
	}
	return s.withTree(ctx, &member{Volume: v, at: at}, func(tree treetar.Tree) error {
		survey, err := treetar.Measure(ctx, tree)
		v.Length = survey.Length
		return cmp.Or(err, survey.TooDeep)
	})
}

// isTempFile reports whether an enclave is a temporary file of the running command.
func isTempFile(e enclave) bool { return strings.HasPrefix(filepath.Base(e.path), ".tmp-") }

// diskDir returns a directory that is on the disk which stores a volume.
func (s *Session) diskDir(v *Volume, at place) string {
	if v.Kind == Directory {
		return string(at.pool) // the data may be in an image file, which is a mount
	}
	return at.path
}

// Read writes the data of surveyed volumes to w, all as of one instant. top returns the name of a claim's
// directory in the stream. After an error, w may be used again only after [Session.Resume]. A [ClaimError]
// names the volume at fault, if that is known.
func (s *Session) Read(ctx context.Context, volumes []*Volume, w *Writer, top func(claim string) string) error {
	_, err := whileResponding(ctx, s, volumes, func(ctx context.Context, s *Session, volumes []*Volume) (time.Time, error) {
		g, err := s.newGroup(ctx, volumes)
		if err != nil {
			return time.Time{}, err
		}
		return s.readAtInstant(ctx, g, archiver{s, w, top})
	})
	if errors.Is(err, errAbandoned) {
		s.output.close()
	}
	return err
}

// Resume is [treetar.Writer.Resume] after Read has returned errRead. It fails if the read was abandoned, because that
// read may still use w.
func (*Session) Resume(ctx context.Context, w *Writer, errRead error) error {
	if errors.Is(errRead, errAbandoned) {
		return errAbandoned
	}
	return w.Resume(ctx)
}

// An archiver is the [consumer] for a tar stream. It needs all files, so it sets them aside only as
// reflinks. Those need a place on the volume's filesystem but outside the volume, which only a pool has.
type archiver struct {
	*Session
	w   *Writer
	top func(claim string) string
}

func (archiver) purpose() string { return "for a reflink copy" }

func (a archiver) prepare(ctx context.Context, m *member) (err error) {
	if a.agent == nil || m.Kind != Directory {
		return errInPlace
	}
	m.scratch, err = a.newScratch(ctx, m.at.pool)
	if err != nil || !m.scratch.canClone(m.at.path) {
		return errInPlace // A full disk can be read nevertheless.
	}
	// Without this, the clone would write the dirty pages while the pods are frozen.
	return m.scratch.flush()
}

func (a archiver) setAside(ctx context.Context, m *member) error {
	err := a.withTree(ctx, m, func(tree treetar.Tree) error {
		if err := os.Mkdir(m.scratch.data(), 0o700); err != nil {
			return err
		}
		return treetar.Clone(ctx, tree, m.scratch.data(), func() { a.activity.Add(1) })
	})
	// Cloning fails, for example, for a file with the attribute nodatacow, or on a full disk.
	if err != nil && ctx.Err() == nil {
		a.progress.Detail(fmt.Sprintf("%s: no reflink copy is possible: %v", m.Claim, err))
		return errInPlace
	}
	m.copy = m.scratch.data()
	return err
}

func (a archiver) read(ctx context.Context, m *member) error {
	if m.Kind == Block {
		return a.readDevice(ctx, m.Volume, m.at.path, a.w, a.top(m.Claim))
	}
	a.progress.Begin(m.Claim, m.Bytes)
	return a.withTree(ctx, m, func(tree treetar.Tree) error { return a.w.WriteTree(ctx, tree, a.top(m.Claim)) })
}
