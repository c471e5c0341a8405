package backup

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	// zstdWindow is the window of the zstd command at its default level. Together with maxCompressors it
	// bounds the memory of a backup.
	zstdWindow     = 2 << 20
	maxCompressors = 4
	// streamBuffer joins the small writes of tar headers.
	streamBuffer = 256 << 10
)

// volumeDir returns the directory of a claim's data in a backup.
func volumeDir(claim string) string { return "volumes/" + claim }

// writeWithVolumes writes a backup that ends with the data of the index's volumes. content yields the
// index's files, one after the other.
func writeWithVolumes(ctx context.Context, w io.Writer, s *state, content io.Reader, session *claimdata.Session) (err error) {
	zip, err := zstd.NewWriter(w, zstd.WithWindowSize(zstdWindow), zstd.WithConcurrentBlocks(true),
		zstd.WithEncoderConcurrency(min(runtime.GOMAXPROCS(0), maxCompressors)))
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			// A stream that is closed would end with a valid checksum, and could pass for complete.
			zip.Reset(io.Discard)
		}
		errClose := zip.Close()
		if err == nil {
			err = errClose
		}
	}()

	archive := session.NewWriter(zip)
	groups := groupVolumes(s.index.Volumes, s.volumesOfPods)
	index := s.index
	index.Volumes = slices.Concat(groups...)
	index.Version = volumesVersion
	if err := writeState(archive.Writer, index, content); err != nil {
		return err
	}
	for _, group := range groups {
		err := session.Read(ctx, group, archive, volumeDir)
		if err != nil && len(group) == 1 {
			return fmt.Errorf("claim %s: %w", group[0].Claim, err)
		}
		if err != nil {
			return err
		}
	}
	return archive.Close()
}

// entriesOf returns the entries of the next volume, which must be v, with names relative to it.
func (r *reader) entriesOf(v *claimdata.Volume) claimdata.Stream {
	return &volumeStream{Reader: damageReader{r.archive}, backup: r, prefix: volumeDir(v.Claim) + "/"}
}

// A volumeStream is the entries of one volume in a backup's archive. It ends at the first entry whose name
// lacks prefix.
type volumeStream struct {
	io.Reader
	backup *reader
	prefix string
	// begun indicates that Next has returned an entry.
	begun bool
}

func (s *volumeStream) Next() (*tar.Header, error) {
	h, err := s.backup.next()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil || !strings.HasPrefix(h.Name, s.prefix) {
		s.backup.pushedBack = h
		if !s.begun {
			return nil, fmt.Errorf("%w: %s is missing", ErrDamaged, s.prefix)
		}
		return nil, io.EOF
	}
	s.begun = true
	h.Name = "./" + strings.TrimPrefix(h.Name, s.prefix)
	if h.Typeflag == tar.TypeLink {
		h.Linkname = strings.TrimPrefix(h.Linkname, s.prefix)
	}
	return h, nil
}

// skipVolume reads past the next volume, which must be v, and returns what its data occupies.
func (r *reader) skipVolume(ctx context.Context, v *claimdata.Volume, progress claimdata.Progress) (usage claimdata.Usage, _ error) {
	stream := r.entriesOf(v)
	h, err := stream.Next()
	for err == nil {
		if ctx.Err() != nil {
			return usage, context.Cause(ctx)
		}
		// The size of a file includes its holes, which take no room in the archive.
		current := h
		start := r.consumed.bytes
		h, err = stream.Next()
		stored := min(current.Size, r.consumed.bytes-start)
		usage.Add(stored, current.Typeflag == tar.TypeDir)
		progress.Add(stored)
	}
	if !errors.Is(err, io.EOF) {
		return usage, fmt.Errorf("read %s: %w", r.name, err)
	}
	return usage, nil
}

// An exportStream is the tar archive that an import reads. The archive must have its end marker. A plain
// tar.Reader would also accept an archive that stops after any entry, as when the command that writes it
// fails.
type exportStream struct {
	*tar.Reader
	input *eofReader
}

func newExportStream(r io.Reader) exportStream {
	input := &eofReader{r: r}
	return exportStream{Reader: tar.NewReader(input), input: input}
}

// An importSource is the dataSource of an import. It reads nothing before the import is accepted.
type importSource struct {
	input   io.Reader
	archive io.ReadCloser // set by Volume
}

// Volume implements [claimdata.Source].
func (s *importSource) Volume(context.Context, string) (claimdata.Stream, error) {
	buffered := bufio.NewReaderSize(s.input, streamBuffer)
	if startsWith(buffered, xzMagic) || startsWith(buffered, zipMagic) {
		return nil, errNotTar
	}
	if !startsWith(buffered, gzipMagic) && !startsWith(buffered, zstdMagic) {
		return newExportStream(buffered), nil
	}
	archive, err := decompress(buffered)
	if err != nil {
		return nil, fmt.Errorf("decompress the input: %w", err)
	}
	s.archive = archive
	return newExportStream(archive), nil
}

// Finish implements [claimdata.Source]. Next has found the end marker, and has read past any checksum.
func (*importSource) Finish(context.Context) error { return nil }

// Verify implements dataSource. A stream cannot be read ahead.
func (*importSource) Verify(context.Context, []string) error { return nil }

// Close implements dataSource.
func (s *importSource) Close() {
	if s.archive != nil {
		s.archive.Close()
	}
}

var (
	errTruncated = errors.New("the input ends before the end of the tar archive")
	errNotTar    = errors.New("the input must be a tar archive, either uncompressed or compressed with gzip or zstd")
)

func (s exportStream) Next() (*tar.Header, error) {
	h, err := s.Reader.Next()
	switch {
	case errors.Is(err, tar.ErrHeader):
		return nil, fmt.Errorf("%w (%w)", err, errNotTar)
	case err != nil && s.input.ended, errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errTruncated
	case errors.Is(err, io.EOF):
		if _, err := io.Copy(paddingChecker{}, s.input); err != nil {
			return nil, err
		}
		return nil, io.EOF
	default:
		return h, err
	}
}

func (s exportStream) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTruncated
	}
	return n, err
}

var errTrailingData = errors.New("the input goes on after the end of the tar archive: " +
	`import one archive; "tar --concatenate" joins several`)

// A paddingChecker accepts only the zeros with which tar fills its last record.
type paddingChecker struct{}

func (paddingChecker) Write(p []byte) (int, error) {
	if slices.ContainsFunc(p, func(b byte) bool { return b != 0 }) {
		return 0, errTrailingData
	}
	return len(p), nil
}

// An eofReader records whether a read has found nothing left.
type eofReader struct {
	r     io.Reader
	ended bool
}

func (e *eofReader) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	e.ended = n == 0 && errors.Is(err, io.EOF)
	return n, err
}
