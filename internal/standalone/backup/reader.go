package backup

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
)

// A Source is a backup to read.
type Source struct {
	File string
	// KeyFile decrypts an encrypted backup. Default: the key file of the node that is restored.
	KeyFile string
}

// verify checks all of the backup's checksums.
func (s Source) verify(ctx context.Context, progress claimdata.Progress) error {
	r, err := s.open()
	if err != nil {
		return err
	}
	defer r.close()
	progress.Step("verifying " + s.File)
	progress.Begin("verifying", totalBytes(r.Volumes))
	if err := r.skipFiles(); err != nil {
		return err
	}
	for _, v := range r.Volumes {
		if err := r.skipVolume(ctx, v, progress); err != nil {
			return err
		}
	}
	return r.finish()
}

// A reader reads a backup from start to end: the index, the files, the volumes, then finish.
type reader struct {
	Index
	key     keyring.ID // "" if the backup is not encrypted
	file    *os.File
	stream  io.ReadCloser // decompresses file
	archive *tar.Reader
	unread  *tar.Header // the result of the next call of next, if set
}

// open opens the backup and reads its index. The caller closes the reader.
func (s Source) open() (*reader, error) {
	path := s.File
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%s is a directory: name one of the backups in it", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the backup: %w", err)
	}
	content, err := unseal(file, s.KeyFile)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w", path, err), file.Close())
	}
	stream, err := decompress(content)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w: %w", path, ErrDamaged, err), file.Close())
	}
	r := &reader{key: content.Key, file: file, stream: stream, archive: tar.NewReader(stream)}
	if err := r.readIndex(); err != nil {
		r.close()
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return r, nil
}

// zstdMagic starts a zstd stream.
const zstdMagic = "\x28\xb5\x2f\xfd"

func decompress(file io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(file, streamBuffer)
	if start, _ := buffered.Peek(len(zstdMagic)); string(start) != zstdMagic { // gzip reports a read error
		return gzip.NewReader(buffered)
	}
	// The limit admits what the zstd command writes, in case the backup was compressed again.
	decoder, err := zstd.NewReader(buffered, zstd.WithDecoderMaxWindow(128<<20))
	if err != nil {
		return nil, err
	}
	return decoder.IOReadCloser(), nil
}

// next returns the next entry of the archive.
func (r *reader) next() (*tar.Header, error) {
	if h := r.unread; h != nil {
		r.unread = nil
		return h, nil
	}
	return r.archive.Next()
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
	if r.Version > newestVersion {
		return fmt.Errorf("%w: it has format %d, this binary reads up to %d: restore it with that version of Holdfast, %s",
			ErrNewer, r.Version, newestVersion, r.Holdfast)
	}
	if r.Version < 1 {
		return fmt.Errorf("%w: its index has no version", ErrDamaged)
	}
	if slices.Contains(r.Volumes, nil) {
		return fmt.Errorf("%w: its index has an empty volume", ErrDamaged)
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
	if _, err := r.next(); !errors.Is(err, io.EOF) {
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
