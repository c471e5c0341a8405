package claimdata

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// ErrNoData is matched by the error for a volume that has nothing which a backup could contain.
var ErrNoData = errors.New("it has no data of its own")

// Check returns an error unless the data of a volume is there, and is the claim's own.
func (s *Session) Check(ctx context.Context, v *Volume) error {
	if _, err := s.locate(ctx, v); err != nil {
		return err
	}
	return s.checkWritten(v)
}

// Survey checks that a volume can be read, and sets its size and record. It returns what is inside
// the volume and will not be read.
func (s *Session) Survey(ctx context.Context, v *Volume) ([]Omission, error) {
	at, err := s.locate(ctx, v)
	if err != nil {
		return nil, err
	}
	if err := s.checkWritten(v); err != nil {
		return nil, err
	}
	if isDevice(at.path) && v.Kind != Path {
		return nil, s.recoverDevice(ctx, v, at.path)
	}
	if info, err := os.Stat(at.path); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%w: %s is not a directory", ErrNoData, v.Path)
	}

	enclaves := s.enclaves(at.path, s.backups)
	if len(enclaves) > 0 && enclaves[0].path == "." {
		return nil, fmt.Errorf("%w: %s is %s", ErrNoData, v.Path, enclaves[0].description)
	}
	if err := s.recoverTree(v, filesystem{dir: at.path}, false); err != nil {
		return nil, err
	}

	tree := treeOf(at.path, enclaves)
	survey, err := treetar.Measure(ctx, tree)
	if err != nil {
		return nil, err
	}
	v.Bytes = survey.Bytes
	v.Usage = survey.Usage
	v.hasSubvolumes = survey.Subvolumes
	v.omittedPaths = tree.Foreign
	v.Mount, err = s.separateMount(realPath(s.diskDir(v, at)))
	if err != nil {
		return nil, err
	}

	if v.Mount != "" {
		v.Filesystem, err = diskprobe.FilesystemName(directoryOf(v.Mount))
		if err != nil {
			return nil, err
		}
	}

	switch v.Kind {
	case Directory:
		v.Record = &at.record
	case Path:
		v.Created = birthTime(at.path)
		// A full disk must not prevent a backup to another disk. The next mount or backup tries again.
		_ = s.acceptDisk(s.confine(v.Path))
	default:
	}

	for _, mount := range survey.Mounts {
		enclaves = append(enclaves, enclave{path: mount, description: anotherMount})
	}
	if treetar.HasLegacyStage(at.path) {
		enclaves = append(enclaves, enclave{path: legacyStage, description: "the rest of an import that Holdfast 0.3.0 did not finish"})
	}

	var omitted []Omission
	for _, e := range outermost(enclaves) {
		path := filepath.Join(at.path, e.path)
		if _, err := os.Lstat(path); err == nil && !isTempFile(e) {
			omitted = append(omitted, Omission{Claim: v.Claim, Path: path, Reason: "it is " + e.description})
		}
	}
	return omitted, nil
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

// Read writes the data of a surveyed volume to w, under the name top, as of one instant. It uses the
// first of these that works:
//
//  1. a btrfs snapshot, which pods do not notice;
//  2. a reflinked copy, for which the pods are frozen;
//  3. the volume itself, with the pods frozen until all of it is written.
//
// The first two need a place on the volume's filesystem but outside the volume, which only a pool has.
func (s *Session) Read(ctx context.Context, v *Volume, w *Writer, top string) error {
	at, err := s.locate(ctx, v)
	if err != nil {
		return err
	}
	if s.agent != nil && v.Kind == Directory {
		if done, err := s.readCopy(ctx, v, at, w, top); done || err != nil {
			return err
		}
	}

	return s.whileFrozen(ctx, v, at, "until it is read", func(ctx context.Context) error {
		// A restore may have failed since the survey.
		if err := s.checkWritten(v); err != nil {
			return err
		}
		if v.Kind == Block {
			return s.readDevice(ctx, v, at.path, w, top)
		}
		filesystem, err := openFilesystem(ctx, v, at.path, false)
		if err != nil {
			return err
		}
		defer filesystem.close()
		s.progress.Begin(v.Claim, v.Bytes)
		return w.WriteTree(ctx, treetar.Tree{Dir: filesystem.dir, Foreign: v.omittedPaths}, top)
	})
}

// readCopy reads a Directory from a snapshot or a reflinked copy, if its filesystem offers one.
func (s *Session) readCopy(ctx context.Context, v *Volume, at place, w *Writer, top string) (done bool, err error) {
	scratch, err := s.newScratch(ctx, at.pool)
	if err != nil {
		return false, nil //nolint:nilerr // a full disk has no room for it, and can be read nevertheless
	}
	defer func() { err = errors.Join(err, scratch.remove()) }()
	copied, err := s.copyVolume(ctx, v, at, scratch)
	if err != nil || !copied {
		return false, err
	}
	s.progress.Begin(v.Claim, v.Bytes)
	return true, w.WriteTree(ctx, treetar.Tree{Dir: scratch.data(), Foreign: v.omittedPaths}, top)
}

// copyVolume makes a copy of a volume in a scratch directory, if its filesystem can do so without
// copying data.
func (s *Session) copyVolume(ctx context.Context, v *Volume, at place, scratch *scratch) (copied bool, _ error) {
	if !v.hasSubvolumes && scratch.snapshot(at.path) == nil {
		s.progress.Step(v.Claim + ": reading a btrfs snapshot; its pods keep running")
		return true, nil
	}
	if !scratch.canClone(at.path) {
		return false, nil
	}

	// Without this, the clone would write the dirty pages while the pods are frozen.
	if err := scratch.flush(); err != nil {
		return false, err
	}
	var errClone error
	err := s.whileFrozen(ctx, v, at, "for a reflink copy", func(ctx context.Context) error {
		errClone = os.Mkdir(scratch.data(), 0o700)
		if errClone == nil {
			tree := treetar.Tree{Dir: at.path, Foreign: v.omittedPaths}
			errClone = treetar.Clone(ctx, tree, scratch.data(), func() { s.activity.Add(1) })
		}
		return ctx.Err()
	})
	if err != nil {
		return false, err
	}

	// Cloning fails, for example, for a file with the attribute nodatacow, or on a full disk.
	if errClone != nil {
		s.progress.Step(fmt.Sprintf("%s: no reflink copy is possible: %v", v.Claim, errClone))
		return false, filetree.Remove(scratch.data())
	}
	return true, nil
}

// whileFrozen runs use while no pod of the node writes to a volume, through whichever claim, and
// announces the freeze with its purpose.
func (s *Session) whileFrozen(ctx context.Context, v *Volume, at place, purpose string, use func(context.Context) error) error {
	request, err := s.freezeRequest(v, at)
	if err != nil {
		return err
	}
	return s.freeze(ctx, request, v.Claim, purpose, use)
}

// freeze runs use while the pods of the request are frozen, and announces the freeze. In the
// announcement, name identifies the claims and purpose follows "its pods are frozen".
func (s *Session) freeze(ctx context.Context, request FreezeRequest, name, purpose string, use func(context.Context) error) error {
	var since time.Time
	err := s.requestFreeze(ctx, request, func(ctx context.Context, frozen []string) error {
		if len(frozen) == 0 {
			s.progress.Step(name + ": reading; no pod of the node uses it")
		} else {
			since = time.Now()
			s.progress.Step(fmt.Sprintf("%s: its pods are frozen %s: %s", name, purpose, strings.Join(frozen, ", ")))
		}
		return use(ctx)
	})
	if err == nil && !since.IsZero() {
		s.progress.Step(fmt.Sprintf("%s: its pods were thawed after %v", name, time.Since(since).Round(time.Millisecond)))
	}
	return err
}

// freezeRequest returns the pods to freeze while a volume is read, and warns of the writers that
// the node cannot freeze.
func (s *Session) freezeRequest(v *Volume, at place) (FreezeRequest, error) {
	r := FreezeRequest{Claims: []string{v.Claim}}
	for _, n := range s.neighbors(v, at.path) {
		// The pods of a claim that is omitted from this volume write nothing that is read.
		relative, inside := below(n.dir, at.path)
		isOmitted := inside && slices.ContainsFunc(v.omittedPaths, func(omitted string) bool { return within(relative, omitted) })
		if !isOmitted {
			r.Claims = append(r.Claims, n.claim)
		}
	}

	if isDevice(at.path) {
		return r, nil
	}
	writers, err := s.writers(at.path, v.omittedPaths)
	if err != nil {
		return r, err
	}

	for _, w := range writers {
		if w.own {
			r.Pods = append(r.Pods, types.UID(w.Pod))
		} else {
			s.progress.Step(fmt.Sprintf("Warning: %s may change while it is read, because it is in use by %s", v.Claim, w))
		}
	}
	return r, nil
}

// birthTime returns when a file was created, or the zero time if that is unknown.
func birthTime(path string) time.Time {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &stat)
	if err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return time.Time{}
	}
	return time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec)).UTC()
}
