package backup

import (
	"archive/tar"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// A reader reads a backup from start to end: the index, then the files, then finish.
type reader struct {
	Index
	file    *os.File
	stream  io.ReadCloser // decompresses file
	archive *tar.Reader
}

// openBackup opens the backup at path and reads its index. The caller closes the reader.
func openBackup(path string) (*reader, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the backup: %w", err)
	}
	stream, err := decompress(file)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w: %w", path, ErrDamaged, err), file.Close())
	}
	r := &reader{file: file, stream: stream, archive: tar.NewReader(stream)}
	if err := r.readIndex(); err != nil {
		r.close()
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return r, nil
}

func decompress(file io.Reader) (io.ReadCloser, error) {
	return gzip.NewReader(file)
}

func (r *reader) close() {
	r.stream.Close()
	r.file.Close()
}

func (r *reader) readIndex() error {
	header, err := r.archive.Next()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if header.Name != indexName {
		return fmt.Errorf("%w: it begins with %q, not %s: is it a backup?", ErrDamaged, header.Name, indexName)
	}
	if err := json.NewDecoder(io.LimitReader(r.archive, indexLimit)).Decode(&r.Index); err != nil {
		return fmt.Errorf("%w: its index: %w", ErrDamaged, err)
	}
	if r.Version > FormatVersion {
		return fmt.Errorf("%w: it has format %d, this binary reads up to %d: restore it with that version of Holdfast, %s",
			ErrNewer, r.Version, FormatVersion, r.Holdfast)
	}
	if r.Version < 1 {
		return fmt.Errorf("%w: its index has no version", ErrDamaged)
	}
	return nil
}

// extractFiles unpacks the indexed files into dir. It verifies every checksum and writes nothing
// outside dir.
func (r *reader) extractFiles(dir string) (err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	for _, e := range r.Files {
		if err := r.extractFile(root, e); err != nil {
			return fmt.Errorf("read %s: %w", r.file.Name(), err)
		}
	}
	return nil
}

func (r *reader) extractFile(root *os.Root, e Entry) error {
	if !filepath.IsLocal(e.Name) {
		return fmt.Errorf("%w: the path %q leads outside the root directory", ErrDamaged, e.Name)
	}
	if err := root.MkdirAll(filepath.Dir(e.Name), 0o700); err != nil {
		return err
	}
	f, err := root.OpenFile(e.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(r.copyFile(f, e), f.Chmod(e.Mode.Perm()), f.Sync(), f.Close())
}

// skipFiles verifies the indexed files without unpacking them.
func (r *reader) skipFiles() error {
	for _, e := range r.Files {
		if err := r.copyFile(io.Discard, e); err != nil {
			return fmt.Errorf("read %s: %w", r.file.Name(), err)
		}
	}
	return nil
}

// copyFile copies the next file, which must match e, to w.
func (r *reader) copyFile(w io.Writer, e Entry) error {
	header, err := r.archive.Next()
	if err != nil {
		return fmt.Errorf("%w: %s is missing: %w", ErrDamaged, e.Name, err)
	}
	if header.Name != e.Name || header.Typeflag != tar.TypeReg {
		return fmt.Errorf("%w: found %q, want %q", ErrDamaged, header.Name, e.Name)
	}
	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(w, hash), damageReader{r.archive})
	if err != nil {
		return fmt.Errorf("%s: %w", e.Name, err)
	}
	if size != e.Size || hex.EncodeToString(hash.Sum(nil)) != e.SHA256 {
		return fmt.Errorf("%w: %s is corrupt (its checksum differs)", ErrDamaged, e.Name)
	}
	return nil
}

// finish checks that the archive ends here. The checksum of the compressed stream is at its end.
func (r *reader) finish() error {
	if _, err := r.archive.Next(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("read %s: %w: it has data after the last indexed file", r.file.Name(), ErrDamaged)
	}
	if _, err := io.Copy(io.Discard, damageReader{r.stream}); err != nil {
		return fmt.Errorf("read %s: %w", r.file.Name(), err)
	}
	return nil
}

// A damageReader marks read errors as ErrDamaged, which tells them from the write errors of a copy.
type damageReader struct{ r io.Reader }

func (d damageReader) Read(p []byte) (int, error) {
	n, err := d.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return n, err
}
