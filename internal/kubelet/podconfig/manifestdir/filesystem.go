package manifestdir

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// filesystem is the scanner's access to the disk. Tests replace it to inject errors.
type filesystem interface {
	// Stat follows symlinks and does not open the file.
	Stat(path string) (fs.FileInfo, error)
	ReadDir(path string) ([]fs.DirEntry, error)
	// ReadRegular reads up to manifest.MaxFileSize+1 bytes of a regular file. Any other file type
	// is an error, so the call cannot block on a FIFO.
	ReadRegular(path string) ([]byte, error)
}

type osFiles struct{}

func (osFiles) Stat(path string) (fs.FileInfo, error)      { return os.Stat(path) }
func (osFiles) ReadDir(path string) ([]fs.DirEntry, error) { return os.ReadDir(path) }

func (osFiles) ReadRegular(path string) ([]byte, error) {
	f, _, err := regularfile.Open(path, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, manifest.MaxFileSize+1))
}

// partialFiles shows the paths of [ReadConfig.Omitted] as entries that cannot be read.
type partialFiles struct {
	osFiles
	root    string
	omitted map[string]string
}

// An omittedError is the reason for which a path is omitted.
type omittedError string

func (e omittedError) Error() string { return string(e) }

func (p partialFiles) check(path string) error {
	dir, _ := filepath.Rel(p.root, resolve(filepath.Dir(path))) // both are absolute
	if reason, ok := p.omitted[filepath.Join(dir, filepath.Base(path))]; ok {
		return omittedError(reason)
	}
	return nil
}

func (p partialFiles) Stat(path string) (fs.FileInfo, error) {
	if err := p.check(path); err != nil {
		return nil, err
	}
	return p.osFiles.Stat(path)
}

func (p partialFiles) ReadRegular(path string) ([]byte, error) {
	if err := p.check(path); err != nil {
		return nil, err
	}
	return p.osFiles.ReadRegular(path)
}

func (p partialFiles) ReadDir(path string) ([]fs.DirEntry, error) {
	entries, err := p.osFiles.ReadDir(path)
	dir := resolve(path)
	for name := range p.omitted {
		if filepath.Join(p.root, filepath.Dir(name)) == dir {
			entries = append(entries, omittedEntry(filepath.Base(name)))
		}
	}
	return entries, err
}

type omittedEntry string

func (e omittedEntry) Name() string             { return string(e) }
func (omittedEntry) IsDir() bool                { return false }
func (omittedEntry) Type() fs.FileMode          { return fs.ModeIrregular }
func (omittedEntry) Info() (fs.FileInfo, error) { return nil, fs.ErrInvalid }
