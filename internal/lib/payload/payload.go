// Package payload appends a tree of files to an executable, and unpacks it again.
//
// The tree is a zip archive after the end of the ELF file. The kernel does not map it, so it costs a
// running process no memory. Unpack is safe across goroutines and processes.
package payload

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// marker is the archive's comment. It distinguishes a payload from a zip file among a program's
// data.
const marker = "holdfast payload 1"

// stampFile names the file that identifies what was unpacked into a directory.
const stampFile = ".payload"

// ErrNone is returned by Open for an executable without a payload.
var ErrNone = errors.New("the executable carries no files")

// Write writes program followed by the regular files of tree. The output depends only on their
// content and on which are executable.
func Write(w io.Writer, program io.Reader, tree fs.FS) error {
	size, err := io.Copy(w, program)
	if err != nil {
		return err
	}
	archive := zip.NewWriter(w)
	archive.SetOffset(size)
	err = fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return add(archive, tree, name)
	})
	if err != nil {
		return err
	}

	if err := archive.SetComment(marker); err != nil {
		return err
	}
	return archive.Close()
}

func add(archive *zip.Writer, tree fs.FS, name string) error {
	file, err := tree.Open(name)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // it was only read
	info, err := file.Stat()
	if err != nil {
		return err
	}

	header := &zip.FileHeader{Name: name, Method: zip.Deflate}
	header.SetMode(0o644)
	if info.Mode()&0o100 != 0 {
		header.SetMode(0o755)
	}
	w, err := archive.CreateHeader(header)
	if err == nil {
		_, err = io.Copy(w, file)
	}
	return err
}

// A Payload is the tree that an executable carries.
type Payload struct{ *zip.ReadCloser }

// Open opens the payload of an executable.
func Open(executable string) (Payload, error) {
	archive, err := zip.OpenReader(executable)
	switch {
	case errors.Is(err, zip.ErrFormat):
		return Payload{}, ErrNone
	case err != nil:
		return Payload{}, err
	case archive.Comment != marker:
		return Payload{}, errors.Join(ErrNone, archive.Close())
	default:
		return Payload{archive}, nil
	}
}

// Unpack makes dir contain exactly the payload's files, and writes nothing if it does already.
// Every file is verified against its checksum before the directory is replaced in one step. A file
// whose content is unchanged retains its inode, so that a process that runs it does not count as
// outdated.
func (p Payload) Unpack(dir string) error {
	return p.UnpackIf(dir, func(string) error { return nil })
}

// UnpackIf is like Unpack, but first calls approve with a directory that has the payload's files. If
// approve returns an error, dir is left unchanged.
func (p Payload) UnpackIf(dir string, approve func(unpacked string) error) error {
	if p.isIn(dir) {
		return approve(dir)
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}

	parent, err := os.Open(filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := unix.Flock(int(parent.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", parent.Name(), err)
	}
	defer unix.Flock(int(parent.Fd()), unix.LOCK_UN) //nolint:errcheck // closing it unlocks too, unless a child has inherited it

	// Another process may have unpacked the payload while this one waited for the lock.
	if p.isIn(dir) {
		return approve(dir)
	}

	// The stage is a directory beside dir, in which the new files are prepared.
	stage := dir + ".new"
	err = p.replace(parent, dir, stage, approve)
	// After a success the stage has the old files, and after a failure it has incomplete new files.
	return errors.Join(err, filetree.Remove(stage))
}

// UnpackFile writes one file of the payload into dir, and returns its path.
func (p Payload) UnpackFile(name, dir string) (string, error) {
	i := slices.IndexFunc(p.File, func(file *zip.File) bool { return file.Name == name })
	if i < 0 {
		return "", fmt.Errorf("the executable does not carry %s", name)
	}
	path := filepath.Join(dir, name)
	return path, extract(p.File[i], path, "")
}

// replace writes the payload's files to stage, and exchanges stage with dir. parent is the open
// directory that contains both.
func (p Payload) replace(parent *os.File, dir, stage string, approve func(unpacked string) error) error {
	// A crash may have left a stage behind.
	if err := filetree.Remove(stage); err != nil {
		return err
	}

	for _, file := range p.File {
		if err := extract(file, filepath.Join(stage, file.Name), filepath.Join(dir, file.Name)); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(stage, stampFile), p.stamp(), 0o644); err != nil {
		return err
	}
	if err := unix.Syncfs(int(parent.Fd())); err != nil {
		return err
	}

	if err := approve(stage); err != nil {
		return err
	}
	return exchange(stage, dir)
}

// stamp identifies the payload's content.
func (p Payload) stamp() []byte {
	var stamp bytes.Buffer
	for _, file := range p.File {
		fmt.Fprintf(&stamp, "%08x %d %s\n", file.CRC32, file.UncompressedSize64, file.Name)
	}
	return stamp.Bytes()
}

// isIn reports whether the payload was unpacked into dir, and no file has since been removed or
// truncated.
func (p Payload) isIn(dir string) bool {
	stamp, err := os.ReadFile(filepath.Join(dir, stampFile))
	if err != nil || !bytes.Equal(stamp, p.stamp()) {
		return false
	}

	for _, file := range p.File {
		info, err := os.Stat(filepath.Join(dir, file.Name))
		if err != nil || uint64(info.Size()) != file.UncompressedSize64 {
			return false
		}
	}
	return true
}

// extract writes a file to path. If the file at current has the same content, path becomes a hard link to
// that file instead.
func extract(file *zip.File, path, current string) error {
	if !filepath.IsLocal(file.Name) {
		return fmt.Errorf("the executable is damaged: it carries the file %q", file.Name)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	want := digest(file.Open)
	if want == "" {
		return fmt.Errorf("the executable is damaged: %s does not match its checksum", file.Name)
	}
	have := digest(func() (io.ReadCloser, error) { return os.Open(current) })
	if want == have {
		return os.Link(current, path)
	}

	content, err := file.Open()
	if err != nil {
		return err
	}
	defer content.Close()
	out, err := os.Create(path)
	if err != nil {
		return err
	}

	_, err = io.Copy(out, content)
	if err == nil {
		err = out.Chmod(file.Mode().Perm())
	}
	return errors.Join(err, out.Close())
}

// digest returns the SHA-256 of some content, or "" if it cannot be read.
func digest(open func() (io.ReadCloser, error)) string {
	content, err := open()
	if err != nil {
		return ""
	}
	defer content.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, content); err != nil {
		return ""
	}
	return string(hash.Sum(nil))
}

// exchange swaps two directories, or renames the first if the second does not exist.
func exchange(stage, dir string) error {
	err := unix.Renameat2(unix.AT_FDCWD, stage, unix.AT_FDCWD, dir, unix.RENAME_EXCHANGE)
	if errors.Is(err, unix.ENOENT) {
		return os.Rename(stage, dir)
	}
	if err != nil {
		return fmt.Errorf("replace %s: %w", dir, err)
	}
	return nil
}
