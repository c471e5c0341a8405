package archive

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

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

// An ImportSource is the dataSource of an import. It reads nothing before the import is accepted.
type ImportSource struct {
	Input   io.Reader
	content io.ReadCloser // set by Volume
}

// Volume implements [claimdata.Source].
func (s *ImportSource) Volume(context.Context, string) (claimdata.Stream, error) {
	buffered := bufio.NewReaderSize(s.Input, StreamBuffer)
	if startsWith(buffered, xzMagic) || startsWith(buffered, zipMagic) {
		return nil, errNotTar
	}
	if !startsWith(buffered, gzipMagic) && !startsWith(buffered, zstdMagic) {
		return newExportStream(buffered), nil
	}
	content, err := decompress(buffered)
	if err != nil {
		return nil, fmt.Errorf("decompress the input: %w", err)
	}
	s.content = content
	return newExportStream(content), nil
}

// Finish implements [claimdata.Source]. Next has found the end marker, and has read past any checksum.
func (*ImportSource) Finish(context.Context) error { return nil }

// Verify implements dataSource. A stream cannot be read ahead.
func (*ImportSource) Verify(context.Context, []string) error { return nil }

// Close implements dataSource.
func (s *ImportSource) Close() {
	if s.content != nil {
		s.content.Close()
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
