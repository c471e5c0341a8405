package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// ReadIndex returns the index of a backup, and reads no further.
func ReadIndex(source Source) (Index, error) {
	r, err := source.Open()
	if err != nil {
		return Index{}, err
	}
	defer r.Close()
	return r.Index, nil
}

// Verify reads a whole backup and checks its checksums.
func Verify(ctx context.Context, source Source, progress claimdata.Progress) (Index, error) {
	r, err := source.Open()
	if err != nil {
		return Index{}, err
	}
	defer r.Close()
	err = r.verify(ctx, progress)
	return r.Index, err
}

// A File is an entry of a backup's archive.
type File struct {
	Name     string      `json:"name"`
	Mode     fs.FileMode `json:"-"`
	Size     int64       `json:"size"`
	Modified time.Time   `json:"modified"`
	// Link is the target of a symlink, or the name of the file that a hard link shares its content with.
	Link string `json:"link,omitempty"`
}

// List calls visit for each entry of a backup whose name is dir or is below it. dir may be "".
func List(ctx context.Context, source Source, dir string, visit func(File) error) error {
	dir = cleanName(dir)
	found := false
	err := source.scan(ctx, func(_ *Reader, h *tar.Header) error {
		name := cleanName(h.Name)
		isInDir := dir == "" || fspath.Within(name, dir)
		if !isInDir {
			return nil
		}
		found = true
		return visit(File{Name: name, Mode: h.FileInfo().Mode(), Size: h.Size, Modified: h.ModTime, Link: h.Linkname})
	})
	if err == nil && !found {
		return errNoEntry(dir)
	}
	return err
}

// ExtractFile writes the content of the regular file with that name in a backup to w. It then reads on,
// because the checksum of a volume's files is at the end of the backup.
func ExtractFile(ctx context.Context, source Source, name string, w io.Writer) error {
	// The content of a hard link comes earlier, under the file's first name. Following the link therefore
	// needs a second reading, which only a file permits.
	followLink := source.File != ""
	return extractFile(ctx, source, name, w, followLink)
}

func extractFile(ctx context.Context, source Source, name string, w io.Writer, followLink bool) error {
	name = cleanName(name)
	var found *tar.Header
	err := source.scan(ctx, func(r *Reader, h *tar.Header) error {
		if cleanName(h.Name) != name {
			return nil
		}
		found = h
		r.used.Insert(claimOf(name))
		if h.Typeflag != tar.TypeReg {
			return errNotRegular
		}
		_, err := io.Copy(w, damageReader{r.archive})
		return err
	})
	switch {
	case err == nil && found == nil:
		return errNoEntry(name)
	case !errors.Is(err, errNotRegular):
		return err
	case found.Typeflag == tar.TypeLink && followLink:
		return extractFile(ctx, source, found.Linkname, w, false)
	case found.Linkname != "":
		return fmt.Errorf("%s is a link to %s: extract that", name, found.Linkname)
	default:
		return fmt.Errorf("%s is %w", name, errNotRegular)
	}
}

var errNotRegular = errors.New("not a regular file")

func errNoEntry(name string) error {
	return fmt.Errorf(`the backup has no entry %q; the files of a claim are in volumes/NAMESPACE/CLAIM, and "holdfast backup-file list FILE" lists all`, name)
}

func cleanName(name string) string { return strings.TrimPrefix(path.Clean("/"+name), "/") }

// scan calls visit for each entry after the index, and checks that the backup is complete.
func (s Source) scan(ctx context.Context, visit func(*Reader, *tar.Header) error) error {
	r, err := s.Open()
	if err != nil {
		return err
	}
	defer r.Close()
	for ctx.Err() == nil {
		h, err := r.next()
		if errors.Is(err, io.EOF) {
			return r.Finish()
		}
		if err != nil {
			return fmt.Errorf("read %s: %w: %w", r.name, ErrDamaged, err)
		}
		if err := visit(r, h); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}
