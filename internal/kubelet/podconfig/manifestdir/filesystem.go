package manifestdir

import (
	"io"
	"io/fs"
	"os"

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
