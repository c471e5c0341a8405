// Package treediff finds out whether one directory tree is a copy of another.
//
// Two files are equal if they have the same name, type and size, and either the same modification time or the same
// content. Symlinks are equal if their targets are, and none is followed. Owners, modes and sockets do not count. A
// comparison enters other mounts, as a container does, and writes nothing.
package treediff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const (
	// maxNames is how many differences end a comparison.
	maxNames = 3
	// maxDepth bounds the open directories, whose number a pod chooses.
	maxDepth  = 1024
	chunkSize = 256 << 10
)

// A Pair is a tree and its supposed copy. Each may also be a single file.
type Pair struct {
	// Original and Copy are absolute paths. A tree that does not exist is empty, and so is a Copy that is "".
	Original, Copy string
	// Skip are the relative paths that belong to neither tree.
	Skip []string
	// SkipTop, if not nil, reports whether a name at the top belongs to neither tree.
	SkipTop func(name string) bool
	// Progress, if not nil, is called for each file and for each chunk of its content.
	Progress func()
}

// Missing returns the first few paths of Original that Copy does not have as they are. Copy may have further files.
func (p Pair) Missing(ctx context.Context) ([]string, error) {
	// The first walk reads no content, because one differing size settles the matter.
	hasOtherTimes := false
	missing, err := p.walk(ctx, p.Original, p.Copy, func(original, copied file) (bool, error) {
		hasOtherTimes = hasOtherTimes || !original.ModTime().Equal(copied.ModTime())
		return original.Size() == copied.Size(), nil
	})
	if err != nil || len(missing) > 0 || !hasOtherTimes {
		return missing, err
	}

	return p.walk(ctx, p.Original, p.Copy, func(original, copied file) (bool, error) {
		if original.Size() != copied.Size() || original.ModTime().Equal(copied.ModTime()) {
			return original.Size() == copied.Size(), nil
		}
		return p.isPrefix(ctx, copied, original)
	})
}

// Deleted returns the first few further paths of a Copy that lacks nothing, if Original may have had them at the time
// of the copy. That is so if their directory has changed later in Original than in Copy.
func (p Pair) Deleted(ctx context.Context) ([]string, error) {
	w := &walker{Pair: p, matches: func(_, _ file) (bool, error) { return true, nil }, needsNewerDir: true}
	return w.run(ctx, p.Copy, p.Original)
}

// Foreign returns the first few paths of Copy that are not known to be from Original. A file is from Original if that
// has a newer file of its name, or a file that begins with its content, as after an interrupted copy.
func (p Pair) Foreign(ctx context.Context) ([]string, error) {
	return p.walk(ctx, p.Copy, p.Original, func(copied, original file) (bool, error) {
		isUnchanged := copied.ModTime().Equal(original.ModTime()) && copied.Size() == original.Size()
		if isUnchanged || copied.ModTime().Before(original.ModTime()) {
			return true, nil
		}
		return p.isPrefix(ctx, copied, original)
	})
}

// A file is an entry of an open directory. It has no FileInfo if it does not exist.
type file struct {
	fs.FileInfo
	dir  *os.Root
	name string
}

// stat returns an entry of a directory, which is nil if it does not exist.
func stat(dir *os.Root, name string) (file, error) {
	if dir == nil {
		return file{}, nil
	}
	info, err := dir.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return file{}, nil
	}
	return file{info, dir, name}, err
}

// openTop returns the top of a tree. The caller closes its directory, unless that is nil.
func openTop(name string) (file, error) {
	resolved, err := filepath.EvalSymlinks(name)
	if name == "" || errors.Is(err, fs.ErrNotExist) {
		return file{}, nil
	} else if err != nil {
		return file{}, err
	}

	dir, err := os.OpenRoot(filepath.Dir(resolved))
	if err != nil {
		return file{}, err
	}
	top, err := stat(dir, filepath.Base(resolved))
	if top.FileInfo == nil {
		dir.Close() //nolint:errcheck // nothing is written
		return file{}, err
	}
	return top, nil
}

// A walker collects the paths of one tree that have no match in the other.
type walker struct {
	Pair
	// matches compares two regular files.
	matches func(a, b file) (bool, error)
	// needsNewerDir is set if a missing path counts only in a directory that is newer in the other tree.
	needsNewerDir bool
	found         []string
}

func (p Pair) walk(ctx context.Context, a, b string, matches func(a, b file) (bool, error)) ([]string, error) {
	return (&walker{Pair: p, matches: matches}).run(ctx, a, b)
}

func (w *walker) run(ctx context.Context, a, b string) ([]string, error) {
	var tops [2]file
	for i, name := range []string{a, b} {
		top, err := openTop(name)
		if err != nil {
			return nil, err
		}
		if top.dir != nil {
			defer top.dir.Close() //nolint:errcheck // nothing is written
		}
		tops[i] = top
	}

	err := w.visit(ctx, ".", tops[0], tops[1])
	return w.found, err
}

// visit compares the files a and b at a relative path.
func (w *walker) visit(ctx context.Context, at string, a, b file) error {
	if err := w.advance(ctx); err != nil {
		return err
	}
	if a.FileInfo == nil || a.Mode().Type() == fs.ModeSocket {
		return nil
	}

	hasSameType := b.FileInfo != nil && a.Mode().Type() == b.Mode().Type()
	isEqual := hasSameType
	var err error
	switch {
	case hasSameType && os.SameFile(a.FileInfo, b.FileInfo):
	case a.IsDir() && hasSameType:
		return w.visitDir(ctx, at, a, b)
	case a.IsDir() && (at == "." || w.leadsToSkipped(at)): // Only its content counts.
		return w.visitDir(ctx, at, a, file{})
	case hasSameType && a.Mode().IsRegular():
		isEqual, err = w.matches(a, b)
	case hasSameType && a.Mode().Type() == fs.ModeSymlink:
		isEqual, err = haveSameTarget(a, b)
	}
	if err != nil {
		return fmt.Errorf("%q: %w", at, err)
	}

	if !isEqual && at == "." {
		w.found = append(w.found, a.name)
	} else if !isEqual {
		w.found = append(w.found, at)
	}
	return nil
}

func (w *walker) leadsToSkipped(dir string) bool {
	return slices.ContainsFunc(w.Skip, func(skipped string) bool { return strings.HasPrefix(skipped, dir+"/") })
}

// visitDir compares the entries of two directories in the order of their names. b need not exist.
func (w *walker) visitDir(ctx context.Context, at string, a, b file) error {
	if strings.Count(at, "/") >= maxDepth {
		return fmt.Errorf("directories are nested more than %d deep", maxDepth)
	}
	dirA, err := a.dir.OpenRoot(a.name)
	if err != nil {
		return fmt.Errorf("%q: %w", at, err)
	}
	defer dirA.Close() //nolint:errcheck // nothing is written

	var dirB *os.Root
	if b.FileInfo != nil {
		if dirB, err = b.dir.OpenRoot(b.name); err != nil {
			return fmt.Errorf("%q: %w", at, err)
		}
		defer dirB.Close() //nolint:errcheck // nothing is written
	}

	names, err := namesIn(dirA)
	if err != nil {
		return fmt.Errorf("%q: %w", at, err)
	}
	for _, name := range names {
		child := path.Join(at, name)
		if slices.Contains(w.Skip, child) || (at == "." && w.SkipTop != nil && w.SkipTop(name)) {
			continue
		}
		childA, errA := stat(dirA, name)
		childB, errB := stat(dirB, name)
		if err := errors.Join(errA, errB); err != nil {
			return fmt.Errorf("%q: %w", child, err)
		}
		if w.needsNewerDir && childB.FileInfo == nil && (b.FileInfo == nil || !b.ModTime().After(a.ModTime())) {
			continue
		}
		if err := w.visit(ctx, child, childA, childB); err != nil || len(w.found) == maxNames {
			return err
		}
	}
	return nil
}

func namesIn(dir *os.Root) ([]string, error) {
	f, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}

func haveSameTarget(a, b file) (bool, error) {
	targetA, errA := a.dir.Readlink(a.name)
	targetB, errB := b.dir.Readlink(b.name)
	return targetA == targetB, errors.Join(errA, errB)
}

// isPrefix reports whether the content of the file whole begins with that of the file part.
func (p Pair) isPrefix(ctx context.Context, part, whole file) (bool, error) {
	if part.Size() > whole.Size() {
		return false, nil
	}
	var files [2]*os.File
	var chunks [2][]byte
	for i, f := range []file{part, whole} {
		// A running pod may have replaced the file with a FIFO, whose plain open would block.
		opened, err := f.dir.OpenFile(f.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return false, err
		}
		defer opened.Close()
		files[i], chunks[i] = opened, make([]byte, min(part.Size(), chunkSize))
	}

	for offset := int64(0); offset < part.Size(); offset += chunkSize {
		if err := p.advance(ctx); err != nil {
			return false, err
		}
		for i, f := range files {
			chunks[i] = chunks[i][:min(part.Size()-offset, chunkSize)]
			if _, err := f.ReadAt(chunks[i], offset); errors.Is(err, io.EOF) {
				return false, nil // The file has shrunk.
			} else if err != nil {
				return false, err
			}
		}
		if !bytes.Equal(chunks[0], chunks[1]) {
			return false, nil
		}
	}
	return true, nil
}

func (p Pair) advance(ctx context.Context) error {
	if p.Progress != nil {
		p.Progress()
	}
	return context.Cause(ctx)
}
