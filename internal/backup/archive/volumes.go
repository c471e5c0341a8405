package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	// zstdWindow is the window of the zstd command at its default level. Together with maxCompressors it
	// bounds the memory of a backup.
	zstdWindow     = 2 << 20
	maxCompressors = 4
	// StreamBuffer joins the small writes of tar headers.
	StreamBuffer = 256 << 10
)

// volumeDir returns the directory of a volume's data in a backup.
func volumeDir(name string) string { return "volumes/" + storedName(name) }

// hostNamespace stands in a backup file where a claim has its namespace. No namespace can have that name.
const hostNamespace = "_host/"

// storedName returns the name that a claim or a host directory has in a backup file. A host directory is stored in the
// form of a claim, so that its entries never mix with those of a directory inside it.
func storedName(name string) string {
	if path, ok := strings.CutPrefix(name, "/"); ok {
		return hostNamespace + url.PathEscape(path)
	}
	return name
}

// nameOfStored reverses storedName.
func nameOfStored(stored string) string {
	escaped, ok := strings.CutPrefix(stored, hostNamespace)
	if path, err := url.PathUnescape(escaped); ok && err == nil {
		return "/" + path
	}
	return stored
}

// A ReadError is returned for a backup that has failed because of the claims that it names, and not because of its
// destination. A backup without those claims may succeed.
type ReadError struct {
	Claims []string
	Err    error
}

func (e *ReadError) Error() string {
	return fmt.Sprintf("volume %s: %v", strings.Join(e.Claims, ", "), e.Err)
}

func (e *ReadError) Unwrap() error { return e.Err }

// newReadError blames an error on one claim of a group if that is known, and otherwise on all of them.
func newReadError(group []*claimdata.Volume, err error) *ReadError {
	if one, ok := errors.AsType[*claimdata.ClaimError](err); ok {
		return &ReadError{Claims: []string{one.Claim}, Err: one.Err}
	}
	all := &ReadError{Err: err}
	for _, v := range group {
		all.Claims = append(all.Claims, v.Claim)
	}
	return all
}

// A destination notes whether a write has failed.
type destination struct {
	io.Writer
	hasFailed atomic.Bool // The compressor writes from its own goroutines.
}

func (d *destination) Write(p []byte) (int, error) {
	n, err := d.Writer.Write(p)
	if err != nil {
		d.hasFailed.Store(true)
	}
	return n, err
}

// Volumes are the data that a backup ends with.
type Volumes struct {
	Session *claimdata.Session
	// Groups has the volumes of the index. Each group is read as of one instant.
	Groups [][]*claimdata.Volume
	// OnRetract, if set, makes the backup continue after a group has failed, and receives what the backup then omits.
	// It is for a destination that cannot be written again; see retract.go.
	OnRetract func([]claimdata.Omission)
}

// WriteWithVolumes writes a backup with volumes. content yields the index's files, one after the other.
func WriteWithVolumes(ctx context.Context, w io.Writer, index Index, content io.Reader, volumes Volumes) (err error) {
	output := &destination{Writer: w}
	zip, err := zstd.NewWriter(output, zstd.WithWindowSize(zstdWindow), zstd.WithConcurrentBlocks(true),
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

	archive := volumes.Session.NewWriter(zip)
	index.Volumes = nil
	for _, v := range slices.Concat(volumes.Groups...) {
		stored := *v
		stored.Claim = storedName(v.Claim)
		index.Volumes = append(index.Volumes, &stored)
	}
	index.Version = VolumesVersion
	if err := writeState(archive.Writer, index, content); err != nil {
		return err
	}
	for _, group := range volumes.Groups {
		err := volumes.Session.Read(ctx, group, archive, volumeDir)
		if err == nil {
			continue
		}
		if ctx.Err() != nil || output.hasFailed.Load() {
			return err
		}
		if volumes.OnRetract == nil || volumes.Session.Resume(ctx, archive, err) != nil {
			return newReadError(group, err)
		}

		retracted := newRetraction(group, err)
		if err := retracted.write(archive.Writer, index.Created); err != nil {
			return err
		}
		volumes.OnRetract(retracted.omissions())
	}
	return archive.Close()
}

// EntriesOf returns the entries of the next volume, which must be v, with names relative to it.
func (r *Reader) EntriesOf(v *claimdata.Volume) claimdata.Stream {
	r.used.Insert(v.Claim)
	return r.streamOf(v)
}

func (r *Reader) streamOf(v *claimdata.Volume) *volumeStream {
	return &volumeStream{Reader: damageReader{r.archive}, backup: r, claim: v.Claim, prefix: volumeDir(v.Claim) + "/"}
}

// A volumeStream is the entries of one volume in a backup's archive. It ends at the first entry whose name
// lacks prefix.
type volumeStream struct {
	io.Reader
	backup *Reader
	claim  string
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
		if err := s.backup.checkUsed(); err != nil {
			return nil, err
		}
		if _, isRetracted := s.backup.retracted[s.claim]; !s.begun && !isRetracted {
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

// SkipVolume reads past the next volume, which must be v.
func (r *Reader) SkipVolume(ctx context.Context, v *claimdata.Volume, progress claimdata.Progress) error {
	_, err := r.readVolume(ctx, v, progress, func(*tar.Header, int64) {})
	return err
}

// readVolume is SkipVolume, and returns what the volume's data occupies. It calls visit for each entry.
func (r *Reader) readVolume(ctx context.Context, v *claimdata.Volume, progress claimdata.Progress, visit func(h *tar.Header, bytes int64)) (usage claimdata.Usage, _ error) {
	stream := r.streamOf(v)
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
		visit(current, stored)
		progress.Add(stored)
	}
	if !errors.Is(err, io.EOF) {
		return usage, fmt.Errorf("read %s: %w", r.name, err)
	}
	return usage, nil
}
