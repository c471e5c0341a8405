package archive

import (
	"archive/tar"
	"bufio"
	"cmp"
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
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A Source is a backup to read.
type Source struct {
	// File is the path of the backup. If it is empty, the backup is read from Input.
	File  string
	Input io.Reader
	// KeyFile decrypts an encrypted backup. Default: the key file of the node that is restored.
	KeyFile string
	// Description names the backup in messages. Default: the file, or standard input.
	Description string
}

// Name returns how messages name the backup.
func (s Source) Name() string { return cmp.Or(s.Description, s.File, "standard input") }

// Files returns the backup's file, and the other backups beside it.
func (s Source) Files() []string {
	if s.File == "" {
		return StreamFiles(s.Input)
	}
	path, err := filepath.Abs(s.File)
	if err != nil {
		return nil
	}
	return BackupsBeside(path)
}

// A Reader reads a backup from start to end: the index, the files, the volumes, then Finish.
type Reader struct {
	Index
	Key keyring.ID // "" if the backup is not encrypted
	// Verified indicates that VerifyAhead has checked all checksums.
	Verified bool

	name    string
	keyFile string
	// ownedFile is the file that the reader has opened and must close. It is nil for a stream.
	ownedFile *os.File
	// secondReading reads the whole backup from its start. It is nil if the backup can be read only once.
	secondReading *io.SectionReader
	// stream yields the decompressed backup. archive reads it through consumed, which counts the bytes.
	stream   io.ReadCloser
	consumed *countingReader
	archive  *tar.Reader
	// pushedBack, if set, is a header that was read too early. The next call of next returns it.
	pushedBack *tar.Header
	// retracted has the claims that are known to be retracted, and used those whose data the caller has requested.
	retracted map[string]claimdata.Omission
	used      sets.Set[string]
	filters   map[filterKey]*claimdata.Filter
}

// Open opens the backup and reads its index. The caller closes the reader.
func (s Source) Open() (*Reader, error) {
	r := &Reader{name: s.Name(), keyFile: s.KeyFile}
	input := s.Input
	if s.File != "" {
		if info, err := os.Stat(s.File); err == nil && info.IsDir() {
			return nil, fmt.Errorf("%s is a directory: name one of the backups in it", s.File)
		}
		file, err := os.Open(s.File)
		if err != nil {
			return nil, fmt.Errorf("open the backup: %w", err)
		}
		r.ownedFile = file
		input = file
	}

	r.secondReading = secondReader(input)
	if err := r.begin(input); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// secondReader returns a second reader of what input has left, or nil if input is no regular file.
func secondReader(input io.Reader) *io.SectionReader {
	file, ok := input.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	offset, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil
	}
	return io.NewSectionReader(file, offset, info.Size()-offset)
}

// begin reads the index.
func (r *Reader) begin(input io.Reader) error {
	content, err := unseal(input, r.keyFile)
	if err != nil {
		return fmt.Errorf("read %s: %w", r.name, err)
	}
	r.Key = content.Key
	r.retracted = map[string]claimdata.Omission{}
	r.used = sets.New[string]()
	stream, err := decompress(content)
	if err != nil {
		return fmt.Errorf("read %s: %w: %w", r.name, ErrDamaged, err)
	}
	r.stream = stream
	r.consumed = &countingReader{r: stream}
	r.archive = tar.NewReader(r.consumed)
	if err := r.readIndex(); err != nil {
		return fmt.Errorf("read %s: %w", r.name, err)
	}
	r.addInnerFilters()
	return nil
}

// VerifyAhead checks all of the backup's checksums, sets the exact usage of its volumes, and omits the retracted
// volumes from the index, if the backup can be read twice. The reader stays where it is.
func (r *Reader) VerifyAhead(ctx context.Context, progress claimdata.Progress) error {
	if r.secondReading == nil {
		return nil
	}
	ahead := &Reader{name: r.name, keyFile: r.keyFile}
	defer ahead.Close()
	if err := ahead.begin(r.secondReading); err != nil {
		return err
	}
	ahead.filters = r.filters
	if err := ahead.verify(ctx, progress); err != nil {
		return err
	}
	for _, v := range r.Volumes {
		if measured := ahead.Volume(v.Claim); measured != nil {
			v.Usage = measured.Usage
		}
		for _, inner := range v.Inner {
			inner.Usage = r.Filter(inner.Claim, false).Usage
		}
	}
	r.retracted = ahead.retracted
	r.omitRetracted()
	r.Verified = true
	return nil
}

// verify reads all that follows the index, and sets the exact usage of the volumes.
func (r *Reader) verify(ctx context.Context, progress claimdata.Progress) error {
	var total int64
	for _, v := range r.Volumes {
		total += v.Bytes
	}
	progress.Step("verifying " + r.name)
	progress.Begin("verifying", total)
	if err := r.SkipFiles(); err != nil {
		return err
	}
	for _, v := range r.Volumes {
		usage, err := r.readVolume(ctx, v, progress, r.learner(v))
		if err != nil {
			return err
		}
		v.Usage = usage
	}
	if err := r.Finish(); err != nil {
		return err
	}
	r.omitRetracted()
	return nil
}

// A countingReader counts the bytes that it has returned.
type countingReader struct {
	r     io.Reader
	bytes int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.bytes += int64(n)
	return n, err
}

// The first bytes of compressed streams.
const (
	zstdMagic = "\x28\xb5\x2f\xfd"
	gzipMagic = "\x1f\x8b\x08"
	xzMagic   = "\xfd7zXZ\x00"
	zipMagic  = "PK\x03\x04"
)

// startsWith consumes nothing. If it cannot read, the next read reports the error.
func startsWith(r *bufio.Reader, prefix string) bool {
	start, _ := r.Peek(len(prefix))
	return string(start) == prefix
}

// decompress detects whether file is a plain tar archive, zstd or gzip, and returns the tar archive.
func decompress(file io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(file, StreamBuffer)

	// The state in a repository is not compressed, so it begins with the name of its index.
	if startsWith(buffered, indexName) {
		return io.NopCloser(buffered), nil
	}
	if !startsWith(buffered, zstdMagic) {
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
func (r *Reader) next() (*tar.Header, error) {
	if h := r.pushedBack; h != nil {
		r.pushedBack = nil
		return h, nil
	}
	return r.nextValid()
}

// Close releases the file and the decompressor.
func (r *Reader) Close() {
	if r.stream != nil {
		r.stream.Close()
	}
	if r.ownedFile != nil {
		r.ownedFile.Close()
	}
}

func (r *Reader) readIndex() error {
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
	for _, v := range r.Volumes {
		v.Claim = nameOfStored(v.Claim)
		if slices.ContainsFunc(v.Inner, func(inner *claimdata.Volume) bool { return inner == nil || !filepath.IsLocal(inner.Relative) }) {
			return fmt.Errorf("%w: its index has an incomplete description of a directory inside %s", ErrDamaged, v.Claim)
		}
	}
	for i, o := range r.Omitted {
		// A stored index may have only this text, which is therefore a part of the format.
		r.Omitted[i].IsMount = o.IsMount || o.Reason == "it is another mount"
	}
	for _, p := range r.Parts {
		v := p.Volume
		if v == nil {
			continue
		}
		// Every volume but a raw device needs the attributes of its top directory.
		lacksTop := v.Top == nil && v.Kind != claimdata.Block
		if v.Claim != p.Name || lacksTop {
			return fmt.Errorf("%w: its index has an incomplete description of %s", ErrDamaged, p.Name)
		}
	}
	return nil
}

// ExtractFiles unpacks the indexed files into dir. It verifies every checksum and writes nothing
// outside dir.
func (r *Reader) ExtractFiles(dir string) (err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	for _, e := range r.Files {
		if err := r.extractFile(root, e); err != nil {
			return fmt.Errorf("read %s: %w", r.name, err)
		}
	}
	return nil
}

func (r *Reader) extractFile(root *os.Root, e Entry) error {
	if !filepath.IsLocal(e.Name) {
		return fmt.Errorf("%w: the path %q leads outside the root directory", ErrDamaged, e.Name)
	}
	name, err := r.nextFile(e)
	if err != nil {
		return err
	}
	if err := root.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = r.copyFile(f, e)
	if err == nil {
		err = f.Chmod(e.Mode.Perm())
	}
	return errors.Join(err, f.Close()) // The commit of the stage syncs the file.
}

// SkipFiles verifies the indexed files without unpacking them.
func (r *Reader) SkipFiles() error {
	for _, e := range r.Files {
		_, err := r.nextFile(e)
		if err == nil {
			err = r.copyFile(io.Discard, e)
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", r.name, err)
		}
	}
	return nil
}

// nextFile advances to the next file, which must be that of e, and returns its exact name.
func (r *Reader) nextFile(e Entry) (string, error) {
	header, err := r.archive.Next()
	if err != nil {
		return "", fmt.Errorf("%w: %s is missing: %w", ErrDamaged, e.Name, err)
	}
	indexed := string([]rune(header.Name)) // JSON has U+FFFD for each byte that is not UTF-8.
	if indexed != e.Name || header.Typeflag != tar.TypeReg {
		return "", fmt.Errorf("%w: found %q, want %q", ErrDamaged, header.Name, e.Name)
	}
	return header.Name, nil
}

// copyFile copies the content of the current file, which must match e, to w.
func (r *Reader) copyFile(w io.Writer, e Entry) error {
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

// Finish checks that the archive ends here. The checksum of the compressed stream is at its end.
func (r *Reader) Finish() error {
	_, err := r.next()
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read %s: %w: %w", r.name, ErrDamaged, err)
	}
	if err == nil {
		return fmt.Errorf("read %s: %w: it has data after the last indexed file", r.name, ErrDamaged)
	}
	if _, err := io.Copy(io.Discard, damageReader{r.stream}); err != nil {
		return fmt.Errorf("read %s: %w", r.name, err)
	}
	return r.checkUsed()
}

// A damageReader marks read errors as ErrDamaged, which distinguishes them from the write errors of a copy.
type damageReader struct{ r io.Reader }

func (d damageReader) Read(p []byte) (int, error) {
	n, err := d.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return n, err
}
