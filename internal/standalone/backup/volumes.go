package backup

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
)

const (
	// zstdWindow is that of the zstd command at its default level. With maxCompressors it bounds
	// the memory of a backup.
	zstdWindow     = 2 << 20
	maxCompressors = 4
	// streamBuffer joins the small writes of tar headers.
	streamBuffer = 256 << 10
)

// volumeDir returns the directory of a claim's data in a backup.
func volumeDir(claim string) string { return "volumes/" + claim }

// writeWithVolumes writes a backup that ends with the data of s.index.Volumes.
func writeWithVolumes(ctx context.Context, w io.Writer, s *state, node *claimdata.Node) (err error) {
	zip, err := zstd.NewWriter(w, zstd.WithWindowSize(zstdWindow), zstd.WithConcurrentBlocks(true),
		zstd.WithEncoderConcurrency(min(runtime.GOMAXPROCS(0), maxCompressors)))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, zip.Close()) }()
	archive := treetar.NewWriter(zip, node.Progress.Add)
	s.index.Version = volumesVersion
	if err := writeState(archive.Writer, s.index, s.files); err != nil {
		return err
	}
	for _, v := range s.index.Volumes {
		if err := node.Export(ctx, v, archive, volumeDir(v.Claim)); err != nil {
			return fmt.Errorf("claim %s: %w", v.Claim, err)
		}
	}
	return archive.Close()
}

// volume returns the entries of the next volume, which must be v, with names relative to it.
func (r *reader) volume(v *claimdata.Volume) treetar.Stream {
	return &volumeStream{Reader: damageReader{r.archive}, backup: r, prefix: volumeDir(v.Claim) + "/"}
}

type volumeStream struct {
	io.Reader
	backup *reader
	prefix string
	begun  bool
}

func (s *volumeStream) Next() (*tar.Header, error) {
	h, err := s.backup.next()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil || !strings.HasPrefix(h.Name, s.prefix) {
		s.backup.unread = h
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

// skipVolume reads past the next volume, which must be v.
func (r *reader) skipVolume(ctx context.Context, v *claimdata.Volume, progress claimdata.Progress) error {
	for stream := r.volume(v); ctx.Err() == nil; {
		h, err := stream.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", r.file.Name(), err)
		}
		progress.Add(h.Size)
	}
	return context.Cause(ctx)
}

// An exportStream is a tar stream that must have its end marker. A tar.Reader also accepts one that
// stops after any entry, as when the command that writes it fails.
type exportStream struct {
	*tar.Reader
	input *eofReader
}

func newExportStream(r io.Reader) exportStream {
	input := &eofReader{r: bufio.NewReaderSize(r, streamBuffer)}
	return exportStream{tar.NewReader(input), input}
}

var errTruncated = errors.New("the input ends before the end of the tar archive")

func (s exportStream) Next() (*tar.Header, error) {
	h, err := s.Reader.Next()
	switch {
	case errors.Is(err, tar.ErrHeader):
		return nil, fmt.Errorf("%w (the input must be an uncompressed tar archive)", err)
	case err != nil && s.input.ended:
		return nil, errTruncated
	case errors.Is(err, io.EOF): // read the padding, so that the writer gets no SIGPIPE
		_, err = io.Copy(io.Discard, s.input)
		return nil, cmp.Or(err, io.EOF)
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
